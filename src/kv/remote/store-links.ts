import type { Clock } from '../../base/clock.ts'
import type { HostId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { Store } from '../store/store.ts'
import type { Packet } from '../store/transport/packet.ts'
import { BYTES } from './bytes-codec.ts'
import { decodePackets, encodePackets } from './packet-codec.ts'

const RAFT: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.raft,
  name: 'raft',
  kind: 'raft',
  message: BYTES,
}

/** On a connection of its own, so that a state cannot delay a heartbeat. */
const SNAPSHOT: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.snapshot,
  name: 'snapshot',
  kind: 'bulk',
  message: BYTES,
}

/**
 * Entries in one message, unless there is a single packet with more. What one turn brings for a store that was away, of all
 * ranges together, is more than a link takes as one.
 */
const MESSAGE_BYTES_MAX = 4 * 1024 * 1024
/** Between two words about the same node. */
const TELL_MS = 60_000

/** The gate of packet `everywhere`: a build that does not know a packet drops the whole frame. */
export const SHORT_LOGS = 'short-logs'

export interface StoreLinksOptions {
  clock: Pick<Clock, 'monotonic'>
  log: Logger
  /** All nodes can do that. */
  isOpen(gate: string): boolean
}

/** Carries a store's packets to other stores and back: a store is named by its host. */
export class StoreLinks {
  readonly #peers: Peers
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #log: Logger
  readonly #isOpen: (gate: string) => boolean
  /** When it was last told that a node is not understood. */
  readonly #toldMs = new Map<HostId, number>()
  /** Packets that a link did not take: consensus sends again what matters. */
  refused = 0
  /** Frames that could not be read. */
  malformed = 0

  constructor(peers: Peers, { clock, log, isOpen }: StoreLinksOptions) {
    this.#peers = peers
    this.#clock = clock
    this.#log = log
    this.#isOpen = isOpen
  }

  /** From now on what comes in goes to `store`; a connection that breaks is a reason to look for other leaders. */
  attach(store: Store): void {
    const received = (from: HostId, frame: Uint8Array) => {
      let packets: Packet[]
      try {
        packets = decodePackets(frame)
      } catch (error) {
        this.malformed++
        return this.#tellUnread(from, error)
      }
      store.receive(from, packets)
    }
    this.#peers.handleMessages(RAFT, { received })
    this.#peers.handleMessages(SNAPSHOT, { received })
    this.#peers.watchLinks((node, kind, state) => {
      if (kind === 'raft' && state === 'waiting') store.suspect(node)
    })
  }

  /** The store's way out: see {@link StoreOptions.send}. */
  readonly send = (to: string, all: readonly Packet[]): void => {
    const packets = this.#isOpen(SHORT_LOGS) ? all : all.filter(({ type }) => type !== 'everywhere')
    const states = packets.filter(({ type }) => type === 'snapshot')
    const rest = states.length === 0 ? packets : packets.filter(({ type }) => type !== 'snapshot')
    for (const part of inMessages(rest)) this.#send(to, RAFT, part)
    // One by one: each is as large as a frame may be.
    for (const state of states) this.#send(to, SNAPSHOT, [state])
  }

  /** Its replicas and those here do not hear each other then, which looks as if nothing were wrong with either. */
  #tellUnread(from: HostId, error: unknown): void {
    const nowMs = this.#clock.monotonic()
    if (nowMs - (this.#toldMs.get(from) ?? Number.NEGATIVE_INFINITY) < TELL_MS) return
    this.#toldMs.set(from, nowMs)
    const message = 'Cannot read what the store of another node sends: run versions on both that work together'
    this.#log.warn({ peer: from, error: error instanceof Error ? error.message : String(error) }, message)
  }

  #send(to: string, channel: MessageChannel<Uint8Array>, packets: readonly Packet[]): void {
    if (this.#peers.send(to as HostId, channel, encodePackets(packets)) !== 'accepted') this.refused++
  }
}

function* inMessages(packets: readonly Packet[]): Iterable<readonly Packet[]> {
  let from = 0
  let bytes = 0
  for (let at = 0; at < packets.length; at++) {
    const more = entryBytesOf(packets[at]!)
    if (bytes > 0 && bytes + more > MESSAGE_BYTES_MAX) {
      yield packets.slice(from, at)
      from = at
      bytes = 0
    }
    bytes += more
  }
  if (from < packets.length) yield from === 0 ? packets : packets.slice(from)
}

function entryBytesOf(packet: Packet): number {
  if (packet.type !== 'raft' || packet.message.type !== 'append') return 0
  let bytes = 0
  for (const { data } of packet.message.entries) bytes += data.length
  return bytes
}
