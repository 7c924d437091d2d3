import { BrokerError } from '../../base/errors.ts'
import { DeadlineTimer } from '../../base/time/deadline-timer.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { DiscardReason, LinkKind, LinkState, MessageChannel, SendResult } from '../contract.ts'
import { FRAME_HEADER_BYTES, Initiator, type InitiatorInput, type OutFrame } from '../link/core/index.ts'
import { packetCodec } from '../link/packet-codec.ts'
import type { DialledWire } from '../link/transport.ts'
import { ClientCalls } from './client-calls.ts'
import type { PeersContext } from './context.ts'
import { FrameSender } from './frame-sender.ts'
import { LinkLog } from './link-log.ts'
import { Assembler, BodyReader, TYPE } from './message.ts'

/**
 * The client side of an RPC link to another node. It owns the link's protocol state machine, its current connection,
 * and the calls that wait for responses.
 */
export class OutgoingLink {
  readonly caller: ClientCalls
  readonly kind: LinkKind
  readonly #context: PeersContext
  readonly #peer: NodeId
  readonly #addressOf: () => string
  readonly #machine: Initiator
  readonly #sender: FrameSender
  readonly #wake: DeadlineTimer
  readonly #log: LinkLog
  readonly #reader = new BodyReader()
  readonly #assembler: Assembler
  readonly #head = { channel: 0, id: 0, extra: 0 }
  #wire: DialledWire | null = null
  #connection = 0

  constructor(context: PeersContext, peer: NodeId, kind: LinkKind, addressOf: () => string) {
    this.#context = context
    this.#peer = peer
    this.kind = kind
    this.#addressOf = addressOf
    this.#log = new LinkLog(context, peer, kind, addressOf)
    const { clock, schedule, random, authenticator, cluster, node, incarnation, deadlines, defer } = context
    const options = context.links[kind]
    const meters = context.meters[kind]
    const shared = { ...options, meters }
    this.#machine = new Initiator({
      ...shared,
      cluster,
      node,
      incarnation,
      peer,
      kind,
      random,
      authenticator,
      codec: packetCodec,
    })
    this.#assembler = new Assembler(options.messageBytesMax)
    this.#sender = new FrameSender({
      ...shared,
      nowMs: clock.monotonic,
      schedule,
      push: (frame) => this.#step({ type: 'frame', frame }),
      bufferedBytes: () => this.#machine.bufferedBytes,
    })
    this.caller = new ClientCalls({
      sender: this.#sender,
      deadlines,
      nowMs: clock.monotonic,
      defer,
      peer,
      pendingMax: context.pendingMax,
      unreadable: context.unreadable,
    })
    this.#wake = new DeadlineTimer(clock, () => this.#step({ type: 'tick' }))
  }

  get state(): LinkState {
    return this.#machine.state
  }

  get bufferedBytes(): number {
    return this.#sender.bufferedBytes
  }

  send<Message>(channel: MessageChannel<Message>, message: Message): SendResult {
    this.#head.channel = channel.number
    return this.#sender.write(TYPE.send, this.#head, channel.message, message)
  }

  restarted(lastIncarnation: number): void {
    this.#step({ type: 'restarted', lastIncarnation })
  }

  hint(): void {
    this.#step({ type: 'hint' })
  }

  resetIfStalled(): void {
    this.flush()
    this.#step({ type: 'resetIfStalled' })
  }

  flush(): void {
    this.#sender.flush()
  }

  close(reason: DiscardReason): void {
    this.#step({ type: 'close', reason })
    this.#wake.cancel()
  }

  #step(input: InitiatorInput): void {
    const { clock, clusterClock, clockCompared } = this.#context
    this.#machine.step(input, clock.monotonic(), clock.now(), clusterClock?.sample())
    const ready = this.#machine.ready()
    if (ready.hangUp !== null) this.#hangUp(input.type === 'close')
    if (ready.dial !== null) this.#dial(ready.dial)
    for (const bytes of ready.writes) this.#wire?.write(bytes)
    for (const body of ready.bodies) {
      this.#read(body)
      this.#step({ type: 'consumed', bytes: body.length })
    }
    if (ready.lost !== null) this.#lost(ready.lost.reason, ready.lost.frames)
    if (ready.clock !== null) clockCompared(this.#peer, ready.clock)
    if (ready.state !== null) {
      this.#log.stateChanged(ready.state)
      if (this.#machine.isBlackHole) this.#log.blackHole()
      this.#context.stateChanged(this.#peer, this.kind, ready.state)
    }
    this.#wake.at(this.#machine.wakeAtMs)
  }

  #dial(connection: number): void {
    this.#connection = connection
    const { transport } = this.#context
    this.#wire = transport.dial(
      { node: this.#peer, address: this.#addressOf(), kind: this.kind },
      {
        connected: () => this.#step({ type: 'connected', connection }),
        packet: (bytes) => this.#step({ type: 'packet', connection, bytes }),
        closed: (reason) => this.#closed(connection, reason),
      },
    )
  }

  #closed(connection: number, reason: string): void {
    if (connection === this.#connection) this.#wire = null
    this.#context.log.debug({ host: this.#peer, kind: this.kind, reason }, `Connection to node ${this.#peer} failed`)
    this.#step({ type: 'closed', connection })
  }

  /**
   * Closes the TCP connection to the peer node. Before a reconnect it sends a TCP reset, because unacknowledged frames
   * will be resent and their old copies must not arrive later.
   */
  #hangUp(ends: boolean): void {
    if (ends) this.#wire?.close()
    else this.#wire?.reset()
    this.#wire = null
  }

  #read(body: Buffer): void {
    const reader = this.#reader
    reader.start(body)
    for (let more = reader.next(); more !== false; more = reader.next()) {
      if (more === null || !this.#message(reader)) {
        this.#context.unreadable()
        if (more === null) return
      }
    }
  }

  /**
   * Handles one RPC message from the peer, or one fragment of a large message. Returns false if it violates the
   * protocol.
   */
  #message(reader: BodyReader): boolean {
    this.#context.meters[this.kind].messagesReceived++
    const message = reader.type === TYPE.part ? this.#assembler.addPart(reader) : reader
    return message === null || (message !== 'violation' && this.caller.received(message))
  }

  #lost(reason: DiscardReason, frames: readonly OutFrame[]): void {
    this.#assembler.clear()
    const open = this.#sender.discard()
    this.#discard(reason, open === null ? frames : [...frames, open])
    const text =
      reason === 'closed'
        ? 'This node is shutting down'
        : `Node "${this.#peer}" restarted or lost the link session; the call may have been applied`
    this.caller.fail(new BrokerError(reason === 'closed' ? 'CLOSED' : 'UNAVAILABLE', text))
  }

  /**
   * Reports the loss of each one-way message in RPC frames that were discarded undelivered. Requests in those frames
   * are skipped, because they fail through their own callbacks.
   */
  #discard(reason: DiscardReason, frames: readonly OutFrame[]): void {
    const { meters, links, handlers } = this.#context
    const counts = meters[this.kind]
    const reader = new BodyReader()
    const assembler = new Assembler(links[this.kind].messageBytesMax)
    let messages = 0
    for (const frame of frames) {
      counts.bytesDiscarded += frame.packet.length - FRAME_HEADER_BYTES
      reader.start(frame.packet.subarray(FRAME_HEADER_BYTES))
      while (reader.next() === true) {
        const inner = reader.type === TYPE.part ? assembler.addPart(reader) : reader
        if (inner === null || inner === 'violation' || inner.type !== TYPE.send) continue
        messages++
        const entry = handlers.get(inner.channel)
        if (entry?.discards && entry.channel.type === 'message') {
          entry.discards.discarded(this.#peer, entry.channel.message.read(inner.payload), reason)
        }
      }
    }
    counts.messagesDiscarded += messages
    if (messages > 0 && reason !== 'closed') this.#log.discarded(messages, reason)
  }
}
