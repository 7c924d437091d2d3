import { Buffer } from 'node:buffer'
import type { AcceptWire, LinkTransport, WireEvents } from '../../../src/rpc/link/transport.ts'
import type { SlowPath } from './network.ts'
import type { World } from './world.ts'

/** The first SYN retransmission timeout. It doubles with each retry. */
const SYN_MS = 1_000
/** The first retransmission timeout of a lost segment. It doubles too. */
const RETRANSMIT_MS = 200

/**
 * A simulated TCP connection. Packets arrive in order until it is cut, which each end notices late or never. While a
 * direction is blocked, its packets are held back, like TCP retransmissions.
 */
export class SimWire {
  readonly #world: World
  readonly #arrivals = [0, 0]
  readonly #ends: [WireEvents, WireEvents]
  readonly #open = [true, true]
  readonly #held: [(() => void)[], (() => void)[]] = [[], []]
  readonly #isBlocked: (side: 0 | 1) => boolean
  #cut = false
  readonly #stuck = [false, false]
  /** Returns the largest write that gets through from one side. A larger one holds up all that follow it. */
  bytesMax: (side: 0 | 1) => number = () => Number.POSITIVE_INFINITY
  /** Returns a fixed delay for each direction, or null for a random one. */
  delayMs: () => number | null = () => null
  /** Returns the further delay of a packet from one side. */
  extraMs: (side: 0 | 1) => number = () => 0

  /** @param isBlocked whether that side's packets are currently blocked; side 0 is the dialler */
  constructor(
    world: World,
    dialler: WireEvents,
    listener: WireEvents,
    isBlocked: (side: 0 | 1) => boolean = () => false,
  ) {
    this.#world = world
    this.#ends = [dialler, listener]
    this.#isBlocked = isBlocked
  }

  get alive(): boolean {
    return !this.#cut && (this.#open[0]! || this.#open[1]!)
  }

  write(side: 0 | 1, bytes: Buffer): void {
    if (!this.#open[side]) return
    this.#stuck[side] ||= bytes.length > this.bytesMax(side)
    if (this.#stuck[side]) return
    const copy = Buffer.from(bytes)
    this.#arrive(side, () => this.#ends[1 - side]!.packet(copy))
  }

  /** Closes the connection cleanly. Earlier writes still arrive. */
  close(side: 0 | 1): void {
    if (!this.#open[side]) return
    this.#open[side] = false
    this.#arrive(side, () => {
      this.#open[1 - side] = false
      this.#ends[1 - side]!.closed('closed by the peer')
    })
  }

  /**
   * Like {@link close}, but if the direction is blocked, held packets are dropped and the other side is not notified.
   */
  reset(side: 0 | 1): void {
    this.close(side)
    if (this.#isBlocked(side)) this.cut(true)
  }

  /**
   * Breaks the connection and drops the packets in flight, so each side has received some prefix of the other's writes.
   */
  cut(silent: boolean): void {
    this.#cut = true
    if (silent) return
    for (const side of [0, 1]) {
      if (!this.#open[side]) continue
      this.#world.clock.after(this.#world.random.below(30), () => {
        if (!this.#open[side]) return
        this.#open[side] = false
        this.#ends[side]!.closed('cut')
      })
    }
  }

  /** Delivers the held packets of directions that are no longer blocked. */
  release(): void {
    for (const side of [0, 1] as const) {
      if (this.#isBlocked(side)) continue
      for (const deliver of this.#held[side].splice(0)) this.#arrive(side, deliver)
    }
  }

  #arrive(side: 0 | 1, deliver: () => void): void {
    const nowMs = this.#world.clock.monotonic()
    const delayMs = this.delayMs()
    const dueMs = delayMs === null ? nowMs + 0.2 + this.#world.random.float() * 5 : nowMs + delayMs
    const atMs = Math.max(this.#arrivals[side]!, dueMs + this.extraMs(side))
    this.#arrivals[side] = atMs
    this.#world.clock.after(atMs - nowMs, () => {
      if (this.#cut || !this.#open[1 - side]) return
      if (this.#held[side].length > 0 || this.#isBlocked(side)) this.#held[side].push(deliver)
      else deliver()
    })
  }
}

/** The simulated connections and listeners of the world. It provides the `LinkTransport` for RPC links. */
export class Wires {
  /** The delay of all connections in each direction. Null means a random one of up to 5 ms. */
  delayMs: number | null = null
  readonly #world: World
  readonly #listeners = new Map<string, AcceptWire>()
  readonly #wires = new Map<SimWire, { from: string; to: string }>()
  readonly #blocked = new Set<string>()
  readonly #silenced = new Set<string>()
  readonly #mtus = new Map<string, number>()
  readonly #slowPaths = new Map<string, SlowPath>()

  constructor(world: World) {
    this.#world = world
  }

  /** Starts listening at `address`. Returns a function that stops it, as a process exit would. */
  listen(address: string, accept: AcceptWire): () => void {
    this.#listeners.set(address, accept)
    return () => {
      if (this.#listeners.get(address) === accept) this.#listeners.delete(address)
      for (const [wire, { from, to }] of this.#wires) if (from === address || to === address) this.#end(wire)
    }
  }

  /** Returns the transport of the process that listens at `from`. */
  transport(from: string): LinkTransport {
    return {
      dial: (target, events) => {
        const to = target.address
        let wire: SimWire | null = null
        let open = true
        const knock = (againMs: number) => {
          if (!open) return
          // If either direction is blocked, the SYN gets no reply and is retransmitted until the dialler times out.
          if (this.#silenced.has(`${from}>${to}`) || this.#silenced.has(`${to}>${from}`)) {
            this.#world.clock.after(againMs, () => knock(againMs * 2))
            return
          }
          const accept = this.#listeners.get(to)
          if (accept === undefined || this.#blocked.has(`${from}>${to}`)) {
            events.closed(accept === undefined ? 'connect ECONNREFUSED' : 'refused')
            return
          }
          wire = this.#connect(from, to, events, accept)
          events.connected()
        }
        this.#world.clock.after(this.#world.random.below(10), () => knock(SYN_MS))
        return {
          write: (bytes) => wire?.write(0, bytes),
          close: () => {
            open = false
            wire?.close(0)
          },
          reset: () => {
            open = false
            wire?.reset(0)
          },
        }
      },
    }
  }

  /** Cuts each connection with the given probability. Some cuts are silent, so neither side is notified. */
  cutSome(percent: number): void {
    for (const wire of this.#wires.keys()) {
      if (!wire.alive) this.#wires.delete(wire)
      else if (this.#world.random.below(100) < percent) this.#end(wire)
    }
  }

  /** Resets the connections of a process that died on a running machine, which notifies their other ends. */
  reset(address: string): void {
    for (const [wire, { from, to }] of this.#wires) {
      if (from !== address && to !== address) continue
      this.#wires.delete(wire)
      wire.cut(false)
    }
  }

  /** Partitions the two groups from each other. */
  partition(left: readonly string[], right: readonly string[]): void {
    for (const a of left) for (const b of right) for (const way of [`${a}>${b}`, `${b}>${a}`]) this.#blocked.add(way)
    for (const [wire, { from, to }] of this.#wires) if (this.#blocked.has(`${from}>${to}`)) this.#end(wire)
  }

  heal(): void {
    this.#blocked.clear()
    this.#silenced.clear()
    this.#mtus.clear()
    for (const wire of this.#wires.keys()) wire.release()
  }

  /** Silently blocks everything that `from` sends to `to`. */
  silence(from: string, to: string): void {
    this.#silenced.add(`${from}>${to}`)
  }

  /** Delays what `from` sends to `to`. A lost packet is retransmitted, and holds up those behind it. Null restores it. */
  slow(from: string, to: string, path: SlowPath | null): void {
    if (path === null) this.#slowPaths.delete(`${from}>${to}`)
    else this.#slowPaths.set(`${from}>${to}`, path)
  }

  /** Makes the path from `from` to `to` an MTU black hole. */
  dropLargePackets(from: string, to: string, bytesMax: number): void {
    this.#mtus.set(`${from}>${to}`, bytesMax)
  }

  /** Undoes {@link silence}. */
  restore(from: string, to: string): void {
    if (!this.#silenced.delete(`${from}>${to}`)) return
    for (const [wire, ends] of this.#wires) {
      if ((ends.from === from && ends.to === to) || (ends.from === to && ends.to === from)) wire.release()
    }
  }

  #connect(from: string, to: string, dialler: WireEvents, accept: AcceptWire): SimWire {
    let accepted: WireEvents | null = null
    const listener: WireEvents = {
      packet: (bytes) => accepted!.packet(bytes),
      closed: (reason) => accepted!.closed(reason),
    }
    const isBlocked = (side: 0 | 1) => this.#silenced.has(side === 0 ? `${from}>${to}` : `${to}>${from}`)
    const wire: SimWire = new SimWire(this.#world, dialler, listener, isBlocked)
    const ways = [`${from}>${to}`, `${to}>${from}`] as const
    wire.bytesMax = (side) => this.#mtus.get(ways[side]) ?? Number.POSITIVE_INFINITY
    wire.delayMs = () => this.delayMs
    wire.extraMs = (side) => this.#extraMs(side === 0 ? `${from}>${to}` : `${to}>${from}`)
    accepted = accept({ write: (bytes) => wire.write(1, bytes), close: () => wire.close(1) })
    this.#wires.set(wire, { from, to })
    return wire
  }

  #extraMs(way: string): number {
    const path = this.#slowPaths.get(way)
    if (path === undefined) return 0
    let extraMs = path.delayMs
    for (let waitMs = RETRANSMIT_MS; this.#world.random.float() * 100 < path.lossPercent; waitMs *= 2) extraMs += waitMs
    return extraMs
  }

  #end(wire: SimWire): void {
    this.#wires.delete(wire)
    wire.cut(this.#world.random.below(5) === 0)
  }
}
