import { BrokerError } from '../base/errors.ts'
import type { NodeId } from '../base/ids.ts'
import { CHANNEL, type IncomingCall, jsonCodec, type Peers, type RequestChannel } from './index.ts'

/** An administrative request to one node. `ask` names the operation, and the other fields are its arguments. */
export interface AdminRequest {
  ask: string
  readonly [more: string]: unknown
}

export type AdminHandler = (request: AdminRequest) => object | Promise<object>

const CONTROL: RequestChannel<AdminRequest, object> = {
  type: 'request',
  number: CHANNEL.control,
  name: 'control',
  kind: 'deliveries',
  request: jsonCodec(),
  answer: jsonCodec(),
}
const DEADLINE_MS = 3_000

/**
 * Sends administrative requests to any node and dispatches incoming ones, so that an operator can use any node's API
 * for the whole cluster.
 */
export class AdminRpc {
  readonly #peers: Peers
  readonly #handlers = new Map<string, AdminHandler>()
  /** Produces this node's status. Null while the node is starting or stopping. */
  #status: (() => object) | null = null

  constructor(peers: Peers) {
    this.#peers = peers
    this.#handlers.set('status', () => this.#status!())
    peers.handleRequests(CONTROL, (request, call) => this.#dispatch(request, call))
  }

  /**
   * Starts serving administrative requests, with `status` as the source of this node's status report. Null stops
   * serving them.
   */
  serve(status: (() => object) | null): void {
    this.#status = status
  }

  /** Registers the handler for an operation. */
  handle(ask: string, handler: AdminHandler): void {
    this.#handlers.set(ask, handler)
  }

  statusOf(node: NodeId): Promise<object> {
    return this.request(node, { ask: 'status' })
  }

  request(node: NodeId, request: AdminRequest, deadlineMs = DEADLINE_MS): Promise<object> {
    return new Promise((resolve, reject) => {
      this.#peers.request(node, CONTROL, request, { deadlineMs }, (error, answer) => {
        if (error !== null) reject(error)
        else resolve(answer!)
      })
    })
  }

  #dispatch(request: AdminRequest | null, call: IncomingCall<object>): void {
    const handler = this.#handlers.get(request?.ask ?? '')
    if (request === null || handler === undefined) {
      return call.fail(
        new BrokerError(
          'INVALID_ARGUMENT',
          "Cannot handle the admin request: this node's version does not support the operation",
        ),
      )
    }
    if (this.#status === null) {
      return call.fail(
        new BrokerError('UNAVAILABLE', 'Cannot handle the admin request: the node is starting or stopping'),
      )
    }
    runHandler(handler, request).then(
      (answer) => call.answer(answer),
      (error: unknown) => call.fail(toBrokerError(error)),
    )
  }
}

async function runHandler(handler: AdminHandler, request: AdminRequest): Promise<object> {
  return await handler(request)
}

/** Converts any error to a BrokerError, so that a request from another node cannot crash this process. */
function toBrokerError(error: unknown): BrokerError {
  if (error instanceof BrokerError) return error
  return new BrokerError('UNAVAILABLE', `Cannot handle the admin request: ${(error as Error).message}`, {
    cause: error,
  })
}
