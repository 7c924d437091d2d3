import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL, jsonCodec, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { Store } from '../store/store.ts'
import type { Packet } from '../store/transport/packet.ts'
import { BYTES } from './bytes-codec.ts'
import { decodePackets, encodePackets } from './packet-codec.ts'
import type { TenantFences } from './tenant-fence.ts'

const RAFT: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.raft,
  name: 'raft',
  kind: 'raft',
  message: BYTES,
}

/** It shares the connection of {@link RAFT}, so a report arrives before the vote that is sent after it. */
const FENCES: MessageChannel<unknown> = {
  type: 'message',
  number: CHANNEL.tenantFences,
  name: 'tenantFences',
  kind: 'raft',
  message: jsonCodec(),
}

/**
 * The RPC channel for Raft snapshots. It uses a different connection from other Raft traffic, so that a large snapshot
 * cannot delay heartbeats.
 */
const SNAPSHOT: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.snapshot,
  name: 'snapshot',
  kind: 'bulk',
  message: BYTES,
}

/**
 * Raft packets for the same node are batched into RPC messages, each with at most this many bytes of log entries. A
 * single larger packet is not split. Without this limit, catching up all ranges of a node that was offline could exceed
 * the maximum RPC message size.
 */
const MESSAGE_BYTES_MAX = 4 * 1024 * 1024
/** Minimum interval between warnings about the same node. */
const WARN_INTERVAL_MS = 60_000

export interface StoreLinksOptions {
  clock: Pick<Clock, 'monotonic'>
  log: Logger
  fences?: TenantFences
}

/** Transports packets between this store and others. A store's id is its node's id. */
export class StoreLinks {
  readonly #peers: Peers
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #log: Logger
  readonly #fences: TenantFences | undefined
  /** When each node's undecodable frames were last logged. */
  readonly #warnedMs = new Map<NodeId, number>()
  /** The number of Raft messages that the link to another node refused to send. Raft resends what is needed. */
  refused = 0
  /** The number of Raft transport frames from other nodes that could not be decoded. */
  malformed = 0

  constructor(peers: Peers, { clock, log, fences }: StoreLinksOptions) {
    this.#peers = peers
    this.#clock = clock
    this.#log = log
    this.#fences = fences
  }

  /**
   * Connects the local `store` to the network, so that it receives the packets from other nodes. If the Raft connection
   * to a node breaks, the store is notified that the node may have failed.
   */
  attach(store: Store): void {
    const received = (from: NodeId, frame: Uint8Array) => {
      let packets: Packet[]
      try {
        packets = decodePackets(frame)
      } catch (error) {
        this.malformed++
        return this.#warnUndecodable(from, error)
      }
      store.receive(from, packets)
    }
    this.#peers.handleMessages(FENCES, { received: (_from, report) => this.#fences?.learn(report) })
    this.#peers.handleMessages(RAFT, { received })
    this.#peers.handleMessages(SNAPSHOT, { received })
    this.#peers.watchLinks((node, kind, state) => {
      if (kind === 'raft' && state === 'waiting') store.suspect(node)
    })
  }

  /** Sends Raft and range management packets to another store; see {@link StoreOptions.send}. */
  readonly send = (to: string, packets: readonly Packet[]): void => {
    const snapshots = packets.filter(({ type }) => type === 'snapshot')
    const rest = snapshots.length === 0 ? packets : packets.filter(({ type }) => type !== 'snapshot')
    for (const part of inMessages(rest)) this.#send(to, RAFT, part)
    // Send snapshot packets one at a time, because each can fill a frame.
    for (const state of snapshots) this.#send(to, SNAPSHOT, [state])
  }

  /**
   * Warns that Raft traffic from another node could not be decoded. Without this warning, both nodes would look healthy
   * although their replicas cannot communicate.
   */
  #warnUndecodable(from: NodeId, error: unknown): void {
    const nowMs = this.#clock.monotonic()
    if (nowMs - (this.#warnedMs.get(from) ?? Number.NEGATIVE_INFINITY) < WARN_INTERVAL_MS) return
    this.#warnedMs.set(from, nowMs)
    const message = 'Cannot decode Raft traffic from a peer: check that both nodes run compatible versions'
    this.#log.warn({ peer: from, error: errorMessage(error) }, message)
  }

  #send(to: string, channel: MessageChannel<Uint8Array>, packets: readonly Packet[]): void {
    const maySend = !packets.some(isVote) || this.#sendFences(to)
    if (!maySend || this.#peers.send(to as NodeId, channel, encodePackets(packets)) !== 'accepted') this.refused++
  }

  /** Tells a candidate of the deletions that it has missed. Returns false if the link refuses that. */
  #sendFences(candidate: string): boolean {
    const report = this.#fences?.reportFor(candidate)
    return !report || this.#peers.send(candidate as NodeId, FENCES, report) === 'accepted'
  }
}

function isVote(packet: Packet): boolean {
  return (
    packet.type === 'raft' && packet.message.type === 'vote-answer' && packet.message.granted && !packet.message.pre
  )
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
