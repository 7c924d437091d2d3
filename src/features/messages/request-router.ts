import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import {
  CHANNEL,
  type IncomingCall,
  jsonCodec,
  type Peers,
  type RequestChannel,
  rendezvous,
  type ServiceRegistry,
} from '../../rpc/index.ts'
import type { CallFence } from '../../rpc/services/contract.ts'
import { type CommandRequest, type Requester, type RequestOutcome, WaitingRequests } from './requester.ts'

/** Requests travel on a link, because as gRPC calls they would hold the few streams that all calls to a node share. */
const REQUESTS: RequestChannel<CommandRequest, RequestOutcome> = {
  type: 'request',
  number: CHANNEL.commandRequests,
  name: 'command-requests',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: jsonCodec(),
  answer: jsonCodec(),
}
/** The call to another node outlasts the request's timeout by this long, so that the caller learns why it timed out. */
const GRACE_MS = 3_000

export interface RequestRouterParts {
  peers: Pick<Peers, 'node' | 'request' | 'handleRequests'>
  registry: ServiceRegistry
  fence?: CallFence
  clock: Pick<Clock, 'now'>
  /** Null if this node has no `mqtt` role. */
  requester: Pick<Requester, 'request'> | null
  /** Whether this node refuses publishes because it is slow. */
  isEvicted(): boolean
}

/**
 * Chooses the node that carries out a request. That is this node if it can. All nodes send the requests of one reply
 * topic to the same node, so that they take turns there.
 */
export class RequestRouter {
  readonly #parts: RequestRouterParts
  readonly #waiting = new WaitingRequests()

  constructor(parts: RequestRouterParts) {
    this.#parts = parts
    const { peers, requester, fence } = parts
    if (requester === null) return
    peers.handleRequests(REQUESTS, (request, call) => {
      const refusal = fence?.callRefusal(call.from, request) ?? null
      if (refusal === null) serve(requester, request, call)
      else call.fail(refusal)
    })
  }

  async request(request: CommandRequest, signal: AbortSignal): Promise<RequestOutcome> {
    const share = this.#waiting.take(request)
    try {
      return await this.#route(request, signal)
    } finally {
      share.release()
    }
  }

  async #route(request: CommandRequest, signal: AbortSignal): Promise<RequestOutcome> {
    const { peers, registry, requester, isEvicted } = this.#parts
    const local = isEvicted() ? null : requester
    if (local !== null && request.replyTopic === null) return local.request(request, signal)
    const key = `${request.tenant}\0${request.replyTopic ?? request.command.topic}`
    const instances = registry
      .instances('mqtt')
      .filter(({ node, draining }) => !draining && (local !== null || node !== peers.node))
    const chosen = rendezvous(instances, key)
    if (local !== null && (chosen === null || chosen.node === peers.node)) return local.request(request, signal)
    if (chosen === null)
      throw new BrokerError(
        'UNAVAILABLE',
        'Cannot send the request: no node with the node role "mqtt" is up and not draining',
      )
    return await this.#forward(chosen.node, request, signal)
  }

  #forward(node: NodeId, request: CommandRequest, signal: AbortSignal): Promise<RequestOutcome> {
    signal.throwIfAborted()
    return new Promise((resolve, reject) => {
      const cancel = (): void => call.cancel()
      const options = { deadlineMs: request.timeoutMs + GRACE_MS }
      const forwarded: CommandRequest = { forwardedAtMs: this.#parts.clock.now(), ...request }
      const call = this.#parts.peers.request(node, REQUESTS, forwarded, options, (error, outcome) => {
        signal.removeEventListener('abort', cancel)
        if (error === null) resolve(outcome!)
        else reject(signal.aborted ? signal.reason : error)
      })
      signal.addEventListener('abort', cancel)
    })
  }
}

function serve(
  requester: Pick<Requester, 'request'>,
  request: CommandRequest,
  call: IncomingCall<RequestOutcome>,
): void {
  const cancelled = new AbortController()
  call.onCancel = () => cancelled.abort(new BrokerError('CANCELLED', 'Request cancelled: the caller has left'))
  requester.request(request, cancelled.signal).then(
    (outcome) => call.answer(outcome),
    (error: unknown) =>
      call.fail(error instanceof BrokerError ? error : new BrokerError('UNAVAILABLE', errorMessage(error))),
  )
}
