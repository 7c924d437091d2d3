import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { Codec, IncomingCall, StreamSink } from '../contract.ts'
import { errorCodec } from './error-codec.ts'
import type { FrameSender } from './frame-sender.ts'
import { type Handlers, runHandler } from './handlers.ts'
import { type BodyReader, TYPE } from './message.ts'

export interface ServerCallsContext {
  from: NodeId
  sender: FrameSender
  handlers: Handlers
  nowMs: () => number
  /** True once this node is draining and rejects new requests. */
  draining: () => boolean
  /**
   * Counts a received RPC message that has no handler. Messages that cannot be decoded are counted by `unreadable`
   * instead.
   */
  unknown: () => void
  unreadable: () => void
  /**
   * Increments the counter of responses that were dropped because the send buffer was full. The remote caller of such a
   * request waits until its deadline.
   */
  unanswered: () => void
  /** Maximum number of RPC response streams that one peer may have open. */
  streamsMax: number
}

/**
 * The server side of one RPC session with a peer. It dispatches incoming messages, requests and streams to their
 * handlers.
 */
export class ServerCalls {
  readonly #context: ServerCallsContext
  readonly #calls = new Map<number, Call>()
  readonly #sinks = new Map<number, Sink>()
  readonly #head = { channel: 0, id: 0, extra: 0 }

  constructor(context: ServerCallsContext) {
    this.#context = context
  }

  get pending(): number {
    return this.#calls.size + this.#sinks.size
  }

  get streams(): number {
    return this.#sinks.size
  }

  /**
   * Handles an RPC message from the peer. `late` is true if a broken connection delayed the message, so that its caller
   * may no longer be waiting.
   */
  received(message: BodyReader, late: boolean): void {
    switch (message.type) {
      case TYPE.send:
        this.#send(message.channel, message.payload)
        break
      case TYPE.request:
        this.#request(message, late)
        break
      case TYPE.open:
        this.#open(message)
        break
      case TYPE.grant:
        this.#sinks.get(message.id)?.granted(message.extra)
        break
      case TYPE.cancel:
        this.#cancelled(message.id)
        break
      default:
        this.#context.unknown()
    }
  }

  /** Resumes paused RPC streams if the peer's acknowledgement has freed enough of the send buffer. */
  drained(): void {
    if (!this.#context.sender.hasCapacity) return
    for (const sink of this.#sinks.values()) sink.notifyIfReady()
  }

  /**
   * Cancels all calls and streams that this node is serving for the peer. Called when the RPC session with that peer is
   * lost.
   */
  close(): void {
    const all = [...this.#calls.values(), ...this.#sinks.values()]
    this.#calls.clear()
    this.#sinks.clear()
    for (const each of all) each.cancelledByPeer()
  }

  /** Sends the response or error of a call, unless it has already completed or was cancelled. */
  settle<Value>(call: Call, type: typeof TYPE.answer | typeof TYPE.fail, codec: Codec<Value>, value: Value): void {
    if (!this.#calls.delete(call.id)) return
    this.#write(type, call.id, codec, value)
  }

  chunk(sink: Sink, codec: Codec<unknown>, value: unknown): void {
    this.#head.id = sink.id
    const result = this.#context.sender.write(TYPE.chunk, this.#head, codec, value)
    if (result === 'accepted') return
    const why =
      result === 'too-large'
        ? 'a chunk exceeds the maximum message size between nodes'
        : 'the send buffer for the calling node is full'
    sink.fail(new BrokerError('OVERLOADED', `Cannot continue the RPC response stream: ${why}`))
  }

  endStream(sink: Sink, error: BrokerError | null): void {
    if (!this.#sinks.delete(sink.id)) return
    if (error === null) this.#context.sender.signal(TYPE.end, sink.id, 0)
    else this.#write(TYPE.fail, sink.id, errorCodec, error)
  }

  get hasCapacity(): boolean {
    return this.#context.sender.hasCapacity
  }

  #send(number: number, payload: Buffer): void {
    const entry = this.#context.handlers.get(number)
    if (entry === undefined || entry.received === null || entry.channel.type !== 'message') {
      this.#context.unknown()
      return
    }
    let message: unknown
    try {
      message = entry.channel.message.read(payload)
    } catch {
      this.#context.unreadable()
      return
    }
    entry.received.received(this.#context.from, message)
  }

  #request(message: BodyReader, late: boolean): void {
    const { from, handlers, nowMs, draining } = this.#context
    const entry = handlers.get(message.channel)
    if (entry === undefined || entry.request === null || entry.channel.type !== 'request') {
      this.#context.unknown()
      this.#refuse(message.id, noHandler(message.channel))
      return
    }
    if (draining()) {
      this.#refuse(message.id, closing(entry.channel.name))
      return
    }
    const { channel } = entry
    if (late && channel.dropOnDisconnect === true) return
    const value = this.#read(channel.request, message)
    if (value === UNREADABLE) return
    const call = new Call(this, message.id, from, nowMs() + message.extra, channel.answer)
    this.#calls.set(call.id, call)
    runHandler(entry.request, value, call)
  }

  #open(message: BodyReader): void {
    const { from, handlers, draining, streamsMax } = this.#context
    const entry = handlers.get(message.channel)
    if (entry === undefined || entry.stream === null || entry.channel.type !== 'stream') {
      this.#context.unknown()
      this.#refuse(message.id, noHandler(message.channel))
      return
    }
    const { channel } = entry
    if (draining()) this.#refuse(message.id, closing(channel.name))
    else if (this.#sinks.size >= streamsMax) {
      const text = `Cannot open "${channel.name}": ${streamsMax} streams are open already; try again later`
      this.#refuse(message.id, new BrokerError('OVERLOADED', text))
    } else {
      const value = this.#read(channel.request, message)
      if (value === UNREADABLE) return
      const sink = new Sink(this, message.id, from, message.extra, channel.chunk)
      this.#sinks.set(sink.id, sink)
      runHandler(entry.stream, value, sink)
    }
  }

  #read(codec: Codec<unknown>, message: BodyReader): unknown {
    try {
      return codec.read(message.payload)
    } catch {
      this.#context.unreadable()
      this.#refuse(message.id, new BrokerError('INVALID_ARGUMENT', 'Cannot decode the RPC request from another node'))
      return UNREADABLE
    }
  }

  #cancelled(id: number): void {
    const call = this.#calls.get(id) ?? this.#sinks.get(id)
    if (call === undefined) return
    this.#calls.delete(id)
    this.#sinks.delete(id)
    call.cancelledByPeer()
  }

  #refuse(id: number, error: BrokerError): void {
    this.#write(TYPE.fail, id, errorCodec, error)
  }

  #write<Value>(type: typeof TYPE.answer | typeof TYPE.fail, id: number, codec: Codec<Value>, value: Value): void {
    this.#head.id = id
    const result = this.#context.sender.write(type, this.#head, codec, value)
    if (result === 'accepted') return
    if (result === 'too-large') {
      this.#write(
        TYPE.fail,
        id,
        errorCodec,
        new BrokerError('QUOTA_EXCEEDED', 'The response exceeds the maximum message size between nodes'),
      )
    } else this.#context.unanswered()
  }
}

const UNREADABLE = Symbol('unreadable')

function noHandler(channel: number): BrokerError {
  return new BrokerError('NOT_FOUND', `This node has no handler for RPC type ${channel}`)
}

function closing(name: string): BrokerError {
  return new BrokerError('CLOSED', `Cannot accept "${name}": the node is stopping; try another node`)
}

/** A request or stream that this node is serving for a peer, which may cancel it. */
class ServedCall {
  cancelled = false
  onCancel: (() => void) | null = null
  readonly id: number
  readonly from: NodeId

  constructor(id: number, from: NodeId) {
    this.id = id
    this.from = from
  }

  cancelledByPeer(): void {
    this.cancelled = true
    this.onCancel?.()
  }
}

class Call extends ServedCall implements IncomingCall<unknown> {
  readonly deadlineMs: number
  readonly #serverCalls: ServerCalls
  readonly #codec: Codec<unknown>

  constructor(serverCalls: ServerCalls, id: number, from: NodeId, deadlineMs: number, codec: Codec<unknown>) {
    super(id, from)
    this.#serverCalls = serverCalls
    this.deadlineMs = deadlineMs
    this.#codec = codec
  }

  answer(value: unknown): void {
    this.#serverCalls.settle(this, TYPE.answer, this.#codec, value)
  }

  fail(error: BrokerError): void {
    this.#serverCalls.settle(this, TYPE.fail, errorCodec, error)
  }
}

class Sink extends ServedCall implements StreamSink<unknown> {
  onReady: (() => void) | null = null
  readonly #serverCalls: ServerCalls
  readonly #codec: Codec<unknown>
  #credit: number
  #ended = false
  /**
   * True if the RPC handler was notified that this response stream is full. `onReady` must then be called when the stream
   * accepts chunks again.
   */
  #waiting = false

  constructor(serverCalls: ServerCalls, id: number, from: NodeId, credit: number, codec: Codec<unknown>) {
    super(id, from)
    this.#serverCalls = serverCalls
    this.#credit = credit
    this.#codec = codec
  }

  get ready(): boolean {
    if (this.#ended || this.cancelled) return false
    const ready = this.#credit > 0 && this.#serverCalls.hasCapacity
    this.#waiting = !ready
    return ready
  }

  write(chunk: unknown): void {
    if (this.cancelled) return
    assert(!this.#ended, 'Cannot write to a stream that has ended')
    this.#credit -= this.#codec.bytes(chunk)
    this.#serverCalls.chunk(this, this.#codec, chunk)
  }

  end(): void {
    this.#end(null)
  }

  fail(error: BrokerError): void {
    this.#end(error)
  }

  granted(bytes: number): void {
    this.#credit += bytes
    this.notifyIfReady()
  }

  notifyIfReady(): void {
    if (!this.#waiting || !this.ready) return
    this.onReady?.()
  }

  #end(error: BrokerError | null): void {
    if (this.#ended || this.cancelled) return
    this.#ended = true
    this.#serverCalls.endStream(this, error)
  }
}
