import { DeadlineTimer } from '../../base/time/deadline-timer.ts'
import type { NodeId } from '../../domain/ids.ts'
import { type AcceptedSession, Acceptor, type AcceptorInput } from '../link/core/index.ts'
import { packetCodec } from '../link/packet-codec.ts'
import type { AcceptedWire, WireEvents } from '../link/transport.ts'
import type { PeersContext } from './context.ts'
import { FrameSender } from './frame-sender.ts'
import { Assembler, BodyReader, TYPE } from './message.ts'
import { ServerCalls } from './server-calls.ts'

interface Served {
  sender: FrameSender
  serverCalls: ServerCalls
  assembler: Assembler
}

/**
 * Handles the RPC connections that other nodes open to this one. It runs the state machine for the accepting side, and
 * owns the connections and the calls being served.
 */
export class IncomingLinks {
  readonly #context: PeersContext
  readonly #machine: Acceptor
  readonly #wake: DeadlineTimer
  readonly #wires = new Map<number, AcceptedWire>()
  readonly #served = new Map<AcceptedSession, Served>()
  /** For each incoming RPC link with at least one streaming call in progress, the object that tracks its calls. */
  readonly #streaming = new Set<ServerCalls>()
  readonly #reader = new BodyReader()
  #lastConnection = 0

  constructor(context: PeersContext, refused: ReadonlySet<string>) {
    this.#context = context
    this.#machine = new Acceptor({ ...context, codec: packetCodec, refused })
    this.#wake = new DeadlineTimer(context.clock, () => this.#step({ type: 'tick' }))
  }

  /** Number of authenticated RPC connections from other nodes. */
  get open(): number {
    return this.#machine.openConnections
  }

  /** Number of calls and streams being served. */
  get pending(): number {
    let pending = 0
    for (const { serverCalls } of this.#served.values()) pending += serverCalls.pending
    return pending
  }

  /** Bytes sent or queued on incoming RPC links that the other nodes have not acknowledged yet. */
  get bufferedBytes(): number {
    let bytes = 0
    for (const { sender } of this.#served.values()) bytes += sender.bufferedBytes
    return bytes
  }

  accept(wire: AcceptedWire): WireEvents {
    const connection = ++this.#lastConnection
    this.#wires.set(connection, wire)
    this.#step({ type: 'accepted', connection })
    return {
      packet: (bytes) => this.#step({ type: 'packet', connection, bytes }),
      closed: () => {
        this.#wires.delete(connection)
        this.#step({ type: 'closed', connection })
      },
    }
  }

  forget(peer: NodeId): void {
    this.#step({ type: 'forget', peer })
  }

  close(): void {
    for (const served of this.#served.values()) served.serverCalls.close()
    this.#served.clear()
    for (const wire of this.#wires.values()) wire.close()
    this.#wires.clear()
    this.#wake.cancel()
  }

  #step(input: AcceptorInput): void {
    const { clock, clusterClock, clockCompared } = this.#context
    this.#machine.step(input, clock.monotonic(), clock.now(), clusterClock?.sample())
    const ready = this.#machine.ready()
    for (const { peer, verdict } of ready.clocks) clockCompared(peer, verdict)
    for (const { connection, bytes } of ready.writes) this.#wires.get(connection)?.write(bytes)
    for (const connection of ready.proven) this.#wires.get(connection)?.proven?.()
    for (const connection of ready.hangUps) {
      this.#wires.get(connection)?.close()
      this.#wires.delete(connection)
    }
    for (const { session } of ready.lost) {
      this.#served.get(session)?.serverCalls.close()
      this.#served.delete(session)
    }
    for (const { session, body, late } of ready.bodies) {
      const served = this.#servedOf(session)
      this.#read(served, session, body, late)
      if (served.serverCalls.streams > 0) this.#streaming.add(served.serverCalls)
      this.#step({ type: 'consumed', session, bytes: body.length })
    }
    if (input.type === 'packet') this.#drained()
    this.#wake.at(this.#machine.wakeAtMs)
  }

  /** Resumes paused streaming RPC calls, because an acknowledgement may have freed buffer space. */
  #drained(): void {
    for (const serverCalls of this.#streaming) {
      if (serverCalls.streams === 0) this.#streaming.delete(serverCalls)
      else serverCalls.drained()
    }
  }

  #servedOf(session: AcceptedSession): Served {
    let served = this.#served.get(session)
    if (served === undefined) {
      served = this.#serve(session)
      this.#served.set(session, served)
    }
    return served
  }

  #serve(session: AcceptedSession): Served {
    const { clock, schedule, links, meters, handlers, streamsMax } = this.#context
    const { draining, unknown, unreadable, unanswered } = this.#context
    const options = links[session.kind]
    const sender = new FrameSender({
      ...options,
      meters: meters[session.kind],
      nowMs: clock.monotonic,
      schedule,
      push: (frame) => this.#step({ type: 'frame', session, frame }),
      bufferedBytes: () => session.bufferedBytes,
    })
    const serverCalls = new ServerCalls({
      from: session.peer,
      sender,
      handlers,
      nowMs: clock.monotonic,
      draining,
      unknown,
      unreadable,
      unanswered,
      streamsMax,
    })
    return { sender, serverCalls, assembler: new Assembler(options.messageBytesMax) }
  }

  #read(served: Served, { kind }: AcceptedSession, body: Buffer, late: boolean): void {
    const { unreadable, meters } = this.#context
    const reader = this.#reader
    reader.start(body)
    for (let more = reader.next(); more !== false; more = reader.next()) {
      if (more === null) {
        unreadable()
        return
      }
      meters[kind].messagesReceived++
      const message = reader.type === TYPE.part ? served.assembler.addPart(reader) : reader
      if (message === 'violation') unreadable()
      else if (message !== null) served.serverCalls.received(message, late)
    }
  }
}
