import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import type {
  Codec,
  IncomingCall,
  PendingCall,
  RequestChannel,
  ResponseCallback,
  StreamCall,
  StreamChannel,
  StreamOptions,
  StreamReceiver,
  StreamSink,
} from '../contract.ts'
import { type Deadlines, Timed } from './deadlines.ts'
import { type Handlers, runHandler } from './handlers.ts'

export interface InProcessContext {
  node: NodeId
  handlers: Handlers
  deadlines: Deadlines
  nowMs: () => number
  /** Runs `work` at the end of this event loop turn. */
  defer: (work: () => void) => void
}

/**
 * Handles RPC calls from this node to itself, passing values to the handler without encoding them. They otherwise
 * behave like remote calls: the response is always asynchronous, deadlines apply, and the handler is notified of
 * cancellation.
 */
export class InProcessCalls {
  calls = 0
  readonly #context: InProcessContext
  /**
   * The results of this node's RPC calls to itself, which are delivered at the end of this event loop turn. The array
   * is flat, with three elements per result: the call, its error and its response.
   */
  #results: (LocalCall | unknown)[] = []
  readonly #deliver = () => this.#deliverResults()

  constructor(context: InProcessContext) {
    this.#context = context
  }

  request<Request, Response>(
    channel: RequestChannel<Request, Response>,
    request: Request,
    deadlineMs: number,
    callback: ResponseCallback<Response>,
  ): PendingCall {
    const { node, deadlines, nowMs, handlers } = this.#context
    this.calls++
    const endMs = nowMs() + deadlineMs
    const call = new LocalCall(this, node, endMs, channel.name, callback as ResponseCallback<unknown>)
    const handler = handlers.get(channel.number)?.request ?? null
    if (handler === null) {
      call.fail(new BrokerError('NOT_FOUND', `This node has no handler for the RPC "${channel.name}"`))
      return call
    }
    runHandler(handler, request, call)
    if (!call.settled) deadlines.add(call, endMs)
    return call
  }

  open<Request, Chunk>(
    channel: StreamChannel<Request, Chunk>,
    request: Request,
    options: StreamOptions,
    receiver: StreamReceiver<Chunk>,
  ): StreamCall {
    this.calls++
    const { node, handlers } = this.#context
    const stream = new LocalStream(this, node, channel, options, receiver as StreamReceiver<unknown>)
    const handler = handlers.get(channel.number)?.stream ?? null
    if (handler === null) {
      stream.fail(new BrokerError('NOT_FOUND', `This node has no handler for the RPC "${channel.name}"`))
    } else {
      this.#context.defer(() => {
        if (!stream.cancelled) runHandler(handler, request, stream)
      })
    }
    return stream
  }

  /**
   * Queues the result of an RPC call from this node to itself. The caller receives it at the end of the event loop
   * turn.
   */
  settle(call: LocalCall, error: BrokerError | null, answer: unknown): void {
    this.#context.deadlines.remove(call)
    if (this.#results.length === 0) this.#context.defer(this.#deliver)
    this.#results.push(call, error, answer)
  }

  defer(work: () => void): void {
    this.#context.defer(work)
  }

  renew(timed: Timed, forMs: number): void {
    this.#context.deadlines.remove(timed)
    this.#context.deadlines.add(timed, this.#context.nowMs() + forMs)
  }

  remove(timed: Timed): void {
    this.#context.deadlines.remove(timed)
  }

  #deliverResults(): void {
    const results = this.#results
    this.#results = []
    for (let i = 0; i < results.length; i += 3) {
      const call = results[i] as LocalCall
      call.callback(results[i + 1] as BrokerError | null, results[i + 2])
    }
  }
}

function timeout(name: string): BrokerError {
  return new BrokerError('TIMEOUT', `The "${name}" request from this node to itself timed out`)
}

function cancelledBy(name: string): BrokerError {
  return new BrokerError('CANCELLED', `The call "${name}" was cancelled by its caller`)
}

/** An RPC call from this node to itself. One object serves as both the caller's and the handler's side. */
class LocalCall extends Timed implements PendingCall, IncomingCall<unknown> {
  settled = false
  cancelled = false
  onCancel: (() => void) | null = null
  readonly from: NodeId
  readonly callback: ResponseCallback<unknown>
  readonly #local: InProcessCalls
  readonly #name: string

  constructor(
    local: InProcessCalls,
    from: NodeId,
    deadlineMs: number,
    name: string,
    callback: ResponseCallback<unknown>,
  ) {
    super()
    this.#local = local
    this.from = from
    this.deadlineMs = deadlineMs
    this.#name = name
    this.callback = callback
  }

  answer(value: unknown): void {
    this.#settle(null, value)
  }

  fail(error: BrokerError): void {
    this.#settle(error, null)
  }

  cancel(): void {
    this.#abandon(cancelledBy(this.#name))
  }

  expired(): void {
    this.#abandon(timeout(this.#name))
  }

  #abandon(error: BrokerError): void {
    if (this.settled) return
    this.#settle(error, null)
    this.cancelled = true
    this.onCancel?.()
  }

  #settle(error: BrokerError | null, answer: unknown): void {
    if (this.settled) return
    this.settled = true
    this.#local.settle(this, error, answer)
  }
}

/**
 * A streaming RPC from this node to itself. The caller and the handler share this one object. Chunks are delivered at
 * the end of the event loop turn, with the same flow control as between nodes.
 */
class LocalStream extends Timed implements StreamCall, StreamSink<unknown> {
  cancelled = false
  onCancel: (() => void) | null = null
  onReady: (() => void) | null = null
  readonly from: NodeId
  readonly #local: InProcessCalls
  readonly #channel: { name: string; chunk: Codec<unknown> }
  readonly #options: StreamOptions
  readonly #receiver: StreamReceiver<unknown>
  #credit: number
  #ended = false
  #finished = false
  #waiting = false

  constructor(
    local: InProcessCalls,
    from: NodeId,
    channel: { name: string; chunk: Codec<unknown> },
    options: StreamOptions,
    receiver: StreamReceiver<unknown>,
  ) {
    super()
    this.#local = local
    this.from = from
    this.#channel = channel
    this.#options = options
    this.#receiver = receiver
    this.#credit = Math.max(1, options.creditBytes)
    local.renew(this, options.idleMs)
  }

  get ready(): boolean {
    if (this.#ended || this.cancelled) return false
    this.#waiting = this.#credit <= 0
    return !this.#waiting
  }

  write(chunk: unknown): void {
    if (this.cancelled) return
    const bytes = this.#channel.chunk.bytes(chunk)
    this.#credit -= bytes
    this.#local.renew(this, this.#options.idleMs)
    this.#local.defer(() => {
      if (!this.#finished) this.#receiver.chunk(chunk, bytes)
    })
  }

  end(): void {
    this.#end(null)
  }

  fail(error: BrokerError): void {
    this.#end(error)
  }

  grant(bytes: number): void {
    if (this.#ended || this.cancelled) return
    this.#credit += bytes
    this.#local.renew(this, this.#options.idleMs)
    if (this.#waiting) {
      this.#local.defer(() => {
        if (this.#waiting && this.ready) this.onReady?.()
      })
    }
  }

  cancel(): void {
    this.#abandon(cancelledBy(this.#channel.name))
  }

  expired(): void {
    if (this.#credit <= 0) this.#local.renew(this, this.#options.idleMs)
    else this.#abandon(timeout(this.#channel.name))
  }

  #abandon(error: BrokerError): void {
    if (this.cancelled || this.#finished) return
    this.cancelled = true
    this.#local.remove(this)
    this.#finished = true
    this.#local.defer(() => this.#receiver.ended(error))
    if (!this.#ended) this.onCancel?.()
  }

  #end(error: BrokerError | null): void {
    if (this.#ended || this.cancelled) return
    this.#ended = true
    this.#local.remove(this)
    this.#local.defer(() => {
      if (this.#finished) return
      this.#finished = true
      this.#receiver.ended(error)
    })
  }
}
