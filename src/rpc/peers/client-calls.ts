import { BrokerError } from '../../base/errors.ts'
import type { Codec, PendingCall, ResponseCallback, StreamCall, StreamOptions, StreamReceiver } from '../contract.ts'
import { type Deadlines, Timed } from './deadlines.ts'
import { errorCodec } from './error-codec.ts'
import type { FrameSender } from './frame-sender.ts'
import { type BodyReader, TYPE } from './message.ts'

/** The dependencies shared by all outgoing calls on one link. */
export interface ClientCallsContext {
  sender: FrameSender
  deadlines: Deadlines
  nowMs: () => number
  /**
   * Runs `work` asynchronously, so that a response callback never fires before the function that sent the request has
   * returned.
   */
  defer: (work: () => void) => void
  /** The peer's id, for error messages. */
  peer: string
  /** Maximum number of calls in flight. */
  pendingMax: number
  /** Counts a response that could not be decoded. */
  unreadable: () => void
}

type Waiting = WaitingCall | WaitingStream

/** The client side of calls and streams on one link. It matches responses to pending calls by id. */
export class ClientCalls {
  readonly #context: ClientCallsContext
  readonly #waiting = new Map<number, Waiting>()
  readonly #head = { channel: 0, id: 0, extra: 0 }
  #lastId = 0

  constructor(context: ClientCallsContext) {
    this.#context = context
  }

  get pending(): number {
    return this.#waiting.size
  }

  request<Request, Response>(
    channel: { readonly number: number; readonly name: string; request: Codec<Request>; answer: Codec<Response> },
    request: Request,
    deadlineMs: number,
    callback: ResponseCallback<Response>,
  ): PendingCall {
    const call = new WaitingCall(this, this.#nextId(), channel, callback as ResponseCallback<unknown>)
    const refusal = this.#write(TYPE.request, channel, call.id, Math.max(1, Math.ceil(deadlineMs)), request)
    this.#start(call, refusal, deadlineMs)
    return call
  }

  open<Request, Chunk>(
    channel: { number: number; name: string; request: Codec<Request>; chunk: Codec<Chunk> },
    request: Request,
    options: StreamOptions,
    receiver: StreamReceiver<Chunk>,
  ): StreamCall {
    const stream = new WaitingStream(this, this.#nextId(), channel, options, receiver as StreamReceiver<unknown>)
    const refusal = this.#write(TYPE.open, channel, stream.id, Math.max(1, options.creditBytes), request)
    this.#start(stream, refusal, options.idleMs)
    return stream
  }

  /** Handles a message from the peer. Returns false if it is not a response. Responses to unknown calls are dropped. */
  received(message: BodyReader): boolean {
    const { type } = message
    if (type !== TYPE.answer && type !== TYPE.fail && type !== TYPE.chunk && type !== TYPE.end) return false
    const waiting = this.#waiting.get(message.id)
    if (waiting === undefined) return true
    if (type === TYPE.fail) {
      this.settle(waiting)
      waiting.failed(errorCodec.read(message.payload))
    } else if (waiting instanceof WaitingCall) {
      if (type === TYPE.answer) this.#onResponse(waiting, message.payload)
    } else if (type === TYPE.chunk) this.#chunk(waiting, message.payload)
    else if (type === TYPE.end) {
      this.settle(waiting)
      waiting.receiver.ended(null)
    }
    return true
  }

  /** Fails all pending RPC calls, because the session with the peer node was lost. */
  fail(error: BrokerError): void {
    const all = [...this.#waiting.values()]
    for (const waiting of all) this.settle(waiting)
    for (const waiting of all) waiting.failed(error)
  }

  settle(waiting: Waiting): void {
    waiting.settled = true
    this.#waiting.delete(waiting.id)
    this.#context.deadlines.remove(waiting)
  }

  /** Fails an RPC call after a timeout or an undecodable response, and tells the called node to cancel it. */
  abandon(waiting: Waiting, error: BrokerError): void {
    this.settle(waiting)
    this.#context.sender.signal(TYPE.cancel, waiting.id, 0)
    waiting.failed(error)
  }

  cancel(waiting: Waiting): void {
    if (waiting.settled) return
    this.settle(waiting)
    this.#context.sender.signal(TYPE.cancel, waiting.id, 0)
    const error = new BrokerError('CANCELLED', `The call "${waiting.channel.name}" was cancelled by its caller`)
    this.#context.defer(() => waiting.failed(error))
  }

  timeoutOf(waiting: Waiting): BrokerError {
    return new BrokerError(
      'TIMEOUT',
      `No response to "${waiting.channel.name}" from node "${this.#context.peer}" in time`,
    )
  }

  /**
   * Lets the sender of a streaming RPC response send more (flow control credit), and restarts the stream's idle
   * timeout.
   */
  grant(stream: WaitingStream, bytes: number): void {
    this.#context.sender.signal(TYPE.grant, stream.id, bytes)
    this.renew(stream)
  }

  renew(stream: WaitingStream): void {
    const { deadlines, nowMs } = this.#context
    deadlines.remove(stream)
    deadlines.add(stream, nowMs() + stream.options.idleMs)
  }

  /** Waits up to `timeoutMs` for the response to a call. If the call could not be sent, fails it asynchronously. */
  #start(waiting: Waiting, refusal: BrokerError | null, timeoutMs: number): void {
    const { deadlines, nowMs, defer } = this.#context
    if (refusal === null) {
      this.#waiting.set(waiting.id, waiting)
      deadlines.add(waiting, nowMs() + timeoutMs)
    } else {
      waiting.settled = true
      defer(() => waiting.failed(refusal))
    }
  }

  #onResponse(call: WaitingCall, payload: Buffer): void {
    let answer: unknown
    try {
      answer = call.channel.answer.read(payload)
    } catch (cause) {
      this.#unreadable(call, cause)
      return
    }
    this.settle(call)
    call.callback(null, answer)
  }

  #chunk(stream: WaitingStream, payload: Buffer): void {
    let chunk: unknown
    try {
      chunk = stream.channel.chunk.read(payload)
    } catch (cause) {
      this.#unreadable(stream, cause)
      return
    }
    stream.creditBytes -= payload.length
    this.renew(stream)
    stream.receiver.chunk(chunk, payload.length)
  }

  #unreadable(waiting: Waiting, cause: unknown): void {
    this.#context.unreadable()
    const message = `Cannot decode the response to "${waiting.channel.name}" from node "${this.#context.peer}"`
    this.abandon(waiting, new BrokerError('UNAVAILABLE', message, { cause }))
  }

  /** Queues an RPC request for sending to the peer node. Returns null on success, or the error. */
  #write<Request>(
    type: typeof TYPE.request | typeof TYPE.open,
    channel: { number: number; name: string; request: Codec<Request> },
    id: number,
    extra: number,
    request: Request,
  ): BrokerError | null {
    const failed = `Cannot send "${channel.name}" to node "${this.#context.peer}"`
    if (this.#waiting.size >= this.#context.pendingMax) {
      return new BrokerError('OVERLOADED', `${failed}: ${this.#waiting.size} calls are already in flight; retry later`)
    }
    const head = this.#head
    head.channel = channel.number
    head.id = id
    head.extra = Math.min(extra, 0xffff_ffff)
    const result = this.#context.sender.write(type, head, channel.request, request)
    if (result === 'accepted') return null
    if (result === 'too-large')
      return new BrokerError(
        'INVALID_ARGUMENT',
        `${failed}: the request exceeds the maximum message size between nodes`,
      )
    return new BrokerError('OVERLOADED', `${failed}: the send buffer for that node is full; retry later`)
  }

  #nextId(): number {
    do this.#lastId = (this.#lastId % 0xffff_ffff) + 1
    while (this.#waiting.has(this.#lastId))
    return this.#lastId
  }
}

class WaitingCall extends Timed implements PendingCall {
  settled = false
  readonly id: number
  readonly channel: { name: string; answer: Codec<unknown> }
  readonly callback: ResponseCallback<unknown>
  readonly #caller: ClientCalls

  constructor(
    caller: ClientCalls,
    id: number,
    channel: { name: string; answer: Codec<unknown> },
    callback: ResponseCallback<unknown>,
  ) {
    super()
    this.#caller = caller
    this.id = id
    this.channel = channel
    this.callback = callback
  }

  cancel(): void {
    this.#caller.cancel(this)
  }

  expired(): void {
    this.#caller.abandon(this, this.#caller.timeoutOf(this))
  }

  failed(error: BrokerError): void {
    this.callback(error, null)
  }
}

class WaitingStream extends Timed implements StreamCall {
  settled = false
  creditBytes: number
  readonly id: number
  readonly channel: { name: string; chunk: Codec<unknown> }
  readonly options: StreamOptions
  readonly receiver: StreamReceiver<unknown>
  readonly #caller: ClientCalls

  constructor(
    caller: ClientCalls,
    id: number,
    channel: { name: string; chunk: Codec<unknown> },
    options: StreamOptions,
    receiver: StreamReceiver<unknown>,
  ) {
    super()
    this.#caller = caller
    this.id = id
    this.channel = channel
    this.options = options
    this.receiver = receiver
    this.creditBytes = options.creditBytes
  }

  grant(bytes: number): void {
    if (this.settled) return
    this.creditBytes += bytes
    this.#caller.grant(this, bytes)
  }

  cancel(): void {
    this.#caller.cancel(this)
  }

  expired(): void {
    // Restart the RPC stream's idle timeout if its sender has no flow control credit left, because it is then waiting
    // for this node and is not idle.
    if (this.creditBytes <= 0) this.#caller.renew(this)
    else this.#caller.abandon(this, this.#caller.timeoutOf(this))
  }

  failed(error: BrokerError): void {
    this.receiver.ended(error)
  }
}
