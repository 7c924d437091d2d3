import { BrokerError } from '../base/errors.ts'
import type { NodeId } from '../domain/ids.ts'
import { CHANNEL, type IncomingCall, jsonCodec, type Peers, type RequestChannel } from './index.ts'

/** An administrative request to one node. `ask` names the operation, and the other fields are its arguments. */
export interface ControlRequest {
  ask: string
  readonly [more: string]: unknown
}

export type ControlHandler = (request: ControlRequest) => object | Promise<object>

const CONTROL: RequestChannel<ControlRequest, object> = {
  type: 'request',
  number: CHANNEL.control,
  name: 'control',
  kind: 'deliveries',
  request: jsonCodec(),
  answer: jsonCodec(),
}
const DEADLINE_MS = 3_000

/**
 * The JSON control channel, which nodes of release 0.1 use instead of the gRPC services. Only the services' legacy
 * adapters send on it, and only to such nodes.
 */
export class LegacyControl {
  /**
   * Whether this node handles requests on the legacy JSON control channel. False while the node is starting or
   * stopping.
   */
  serving = false
  readonly #peers: Peers
  readonly #handlers = new Map<string, ControlHandler>()

  constructor(peers: Peers) {
    this.#peers = peers
    peers.handleRequests(CONTROL, (request, call) => this.#dispatch(request, call))
  }

  /** Registers the handler for an operation. */
  handle(ask: string, handler: ControlHandler): void {
    this.#handlers.set(ask, handler)
  }

  request(node: NodeId, request: ControlRequest, deadlineMs = DEADLINE_MS): Promise<object> {
    return new Promise((resolve, reject) => {
      this.#peers.request(node, CONTROL, request, { deadlineMs }, (error, answer) => {
        if (error !== null) reject(error)
        else resolve(answer!)
      })
    })
  }

  #dispatch(request: ControlRequest | null, call: IncomingCall<object>): void {
    const handler = this.#handlers.get(request?.ask ?? '')
    if (request === null || handler === undefined) {
      return call.fail(
        new BrokerError(
          'INVALID_ARGUMENT',
          "Cannot handle the admin request: this node's version does not support the operation",
        ),
      )
    }
    if (!this.serving) {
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

async function runHandler(handler: ControlHandler, request: ControlRequest): Promise<object> {
  return await handler(request)
}

/** Converts any error to a BrokerError, so that a request from another node cannot crash this process. */
function toBrokerError(error: unknown): BrokerError {
  if (error instanceof BrokerError) return error
  return new BrokerError('UNAVAILABLE', `Cannot handle the admin request: ${(error as Error).message}`, {
    cause: error,
  })
}
