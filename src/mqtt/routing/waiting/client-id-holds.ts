/**
 * A client can reconnect while the publishes of its closed connection still wait in this process. Until they have
 * finished, every other process holds that client id's will and publishes back.
 *
 * Each request lists the ids of all live holds, so any request repairs what a lost message or a restart has left behind.
 * It also renews their lease. A hold's tenant and client id are sent once, and again if the receiver lacks them.
 * A request also lists the receiver's own holds for which something waits at the sender.
 */

import { BrokerError } from '../../../base/errors.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId, TenantId } from '../../../domain/ids.ts'
import { CHANNEL, jsonCodec, type RequestChannel } from '../../../rpc/index.ts'
import type { LiveBarrierCluster } from '../../outbound/live-barrier.ts'

export const ANNOUNCE_MS_MAX = 500
/** The interval between renewals, and the deadline of a request. */
const RENEW_MS = 1_000
const RETRY_MS = 250
/** Outlasts one lost renewal and its retry. */
const LEASE_MS = 3 * RENEW_MS
/** Maximum live holds that one process announces. */
export const HOLDS_MAX = 50_000
const ADDED_MAX = 1_000
/** Limits the traffic to each peer: a change waits 1 ms for every so many ids that the previous request listed. */
const IDS_PER_MS = 200

type Hold = [id: number, tenant: TenantId, clientId: string]

export interface HoldList {
  /** The sender's incarnation. Each one numbers its holds from 1. */
  incarnation: number
  /** The ids of all live holds in ascending order, each as its difference from the one before. */
  live: number[]
  added: Hold[]
  /** The receiver's holds for which a will or a publish waits at the sender. A process of 0.8.0 ignores it. */
  awaited?: { incarnation: number; ids: number[] }
}

/** The response is the first live id that the receiver lacks, or null. */
export const CLIENT_ID_HOLDS: RequestChannel<HoldList, { lacks: number | null }> = {
  type: 'request',
  number: CHANNEL.handovers,
  name: 'handovers',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: jsonCodec(),
  answer: jsonCodec(),
}

export type HoldCluster = Omit<LiveBarrierCluster, 'whenArrived' | 'watchAlive'>
/** Makes a client id's will and publishes wait in this process. Returns the function that ends the wait. */
type StartHold = (tenant: TenantId, clientId: string, awaited: () => void) => () => void
type Timers = Pick<Clock, 'after' | 'monotonic'>

interface Peer {
  node: NodeId
  /** The holds with lower ids were sent. */
  sentBelow: number
  /** The peer has confirmed the holds with lower ids. */
  heldBelow: number
  /** Whether the next request is due without waiting for the renewal. */
  isBehind: boolean
  isInFlight: boolean
  /** The earliest monotonic time of the next request. */
  nextMs: number
  cancelTimer?: () => void
}

/** Announces this process's holds to the others, and applies theirs. */
export class ClientIdHolds {
  readonly #clock: Timers
  readonly #cluster: HoldCluster | undefined
  readonly #received: ReceivedHolds
  readonly #unwatch: (() => void) | undefined
  readonly #peers = new Map<string, Peer>()
  readonly #live = new Map<number, { hold: Hold; awaited(): void }>()
  /** By ascending id, the functions that resolve the pending announcements. */
  readonly #unconfirmed = new Map<number, () => void>()
  #nextId = 1

  /** @param cluster absent if there are no other nodes */
  constructor(clock: Timers, cluster: HoldCluster | undefined, hold: StartHold) {
    this.#clock = clock
    this.#cluster = cluster
    this.#received = new ReceivedHolds(clock, hold, (node) => this.#sendSoon(this.#peers.get(node)))
    this.#unwatch = cluster?.watchPublishers((nodes) => this.#setPeers(nodes))
    cluster?.peers.handleRequests(CLIENT_ID_HOLDS, (list, call) => {
      if (!isValid(list))
        return call.fail(
          new BrokerError('INVALID_ARGUMENT', 'Cannot hold publishes back: the list of holds is malformed'),
        )
      if (list.awaited?.incarnation === cluster.incarnation)
        for (const id of list.awaited.ids) this.#live.get(id)?.awaited()
      call.answer({ lacks: this.#received.apply(call.from, list) })
    })
  }

  /**
   * Makes the other processes hold a client id until `until` settles. Resolves when the reachable ones do, when `until`
   * settles, or after {@link ANNOUNCE_MS_MAX}. Returns null, and holds nothing, if there are {@link HOLDS_MAX} holds.
   * @param awaited called when something waits for the hold in another process
   */
  announce(tenant: TenantId, clientId: string, until: Promise<unknown>, awaited: () => void): Promise<void> | null {
    if (this.#cluster === undefined) return Promise.resolve()
    if (this.#live.size >= HOLDS_MAX) return null
    const id = this.#nextId++
    this.#live.set(id, { hold: [id, tenant, clientId], awaited })
    return new Promise((resolve) => {
      const confirm = (): void => {
        this.#unconfirmed.delete(id)
        cancelTimer()
        resolve()
      }
      const end = (): void => {
        this.#live.delete(id)
        confirm()
        this.#changed()
      }
      const cancelTimer = this.#clock.after(ANNOUNCE_MS_MAX, confirm)
      this.#unconfirmed.set(id, confirm)
      until.then(end, end)
      this.#changed()
    })
  }

  /** Cancels all timers, and ends the holds in this process. Those that it has announced end with their lease. */
  stop(): void {
    this.#unwatch?.()
    this.#setPeers([])
    this.#received.stop()
  }

  #setPeers(nodes: readonly string[]): void {
    for (const peer of this.#peers.values()) {
      if (nodes.includes(peer.node)) continue
      peer.cancelTimer?.()
      this.#peers.delete(peer.node)
    }
    for (const node of nodes as readonly NodeId[]) {
      if (node === this.#cluster!.peers.node || this.#peers.has(node)) continue
      const peer = { node, sentBelow: 0, heldBelow: 0, isBehind: this.#live.size > 0, isInFlight: false, nextMs: 0 }
      this.#peers.set(node, peer)
      this.#schedule(peer)
    }
    this.#confirm()
  }

  #changed(): void {
    for (const peer of this.#peers.values()) this.#sendSoon(peer)
    this.#confirm()
  }

  #sendSoon(peer: Peer | undefined): void {
    if (peer === undefined || peer.isBehind) return
    peer.isBehind = true
    if (!peer.isInFlight) this.#schedule(peer)
  }

  #schedule(peer: Peer): void {
    peer.cancelTimer?.()
    if (!peer.isBehind && this.#live.size === 0) return
    const delayMs = peer.isBehind ? Math.max(0, peer.nextMs - this.#clock.monotonic()) : RENEW_MS
    peer.cancelTimer = this.#clock.after(delayMs, () => this.#send(peer))
  }

  #send(peer: Peer): void {
    const { peers, incarnation } = this.#cluster!
    const list: HoldList = { incarnation, live: [], added: [] }
    const awaited = this.#received.awaitedOf(peer.node)
    if (awaited !== null) list.awaited = awaited
    let last = 0
    for (const [id, { hold }] of this.#live) {
      list.live.push(id - last)
      last = id
      if (id < peer.sentBelow || list.added.length === ADDED_MAX) continue
      list.added.push(hold)
      peer.sentBelow = id + 1
    }
    peer.isBehind = false
    peer.isInFlight = true
    peers.request(peer.node, CLIENT_ID_HOLDS, list, { deadlineMs: RENEW_MS }, (_, response) => {
      if (this.#peers.get(peer.node) !== peer) return
      peer.isInFlight = false
      if (response === null) {
        // The last holds need no retry, because their lease ends.
        peer.isBehind ||= this.#live.size > 0 || awaited !== null
        peer.nextMs = this.#clock.monotonic() + RETRY_MS
      } else {
        peer.sentBelow = peer.heldBelow = response.lacks ?? last + 1
        if (response.lacks !== null) peer.isBehind = true
        else peer.nextMs = this.#clock.monotonic() + Math.floor(list.live.length / IDS_PER_MS)
      }
      this.#schedule(peer)
      this.#confirm()
    })
  }

  /** Resolves the announcements that every reachable peer has confirmed. */
  #confirm(): void {
    for (const [id, confirm] of this.#unconfirmed) {
      for (const { node, heldBelow } of this.#peers.values()) if (heldBelow <= id && this.#isReachable(node)) return
      confirm()
    }
  }

  #isReachable(node: NodeId): boolean {
    return this.#cluster!.peers.linkState(node, CLIENT_ID_HOLDS.kind) !== 'waiting' && !this.#cluster!.isSkipped?.(node)
  }
}

interface ReceivedHold {
  end(): void
  isAwaited: boolean
}

/** The holds that other processes have announced. Those of one process share a lease. */
class ReceivedHolds {
  readonly #clock: Timers
  readonly #hold: StartHold
  readonly #onAwaited: (holder: NodeId) => void
  readonly #leases = new Map<
    NodeId,
    { incarnation: number; holds: Map<number, ReceivedHold>; cancelTimer: () => void }
  >()
  #isStopped = false

  constructor(clock: Timers, hold: StartHold, onAwaited: (holder: NodeId) => void) {
    this.#clock = clock
    this.#hold = hold
    this.#onAwaited = onAwaited
  }

  /** Returns the first live id whose client is unknown. Later holds do not start before it, so that they keep their order. */
  apply(from: NodeId, { incarnation, live, added }: HoldList): number | null {
    if (this.#isStopped) return null
    if (this.#leases.get(from)?.incarnation !== incarnation) this.#expire(from)
    const before = this.#leases.get(from)?.holds
    const named = new Map(added.map((hold) => [hold[0], hold]))
    const holds = new Map<number, ReceivedHold>()
    let lacks: number | null = null
    let id = 0
    for (const difference of live) {
      id += difference
      const hold = lacks === null ? named.get(id) : undefined
      const received = before?.get(id) ?? (hold && this.#start(from, hold))
      before?.delete(id)
      if (received === undefined) lacks ??= id
      else holds.set(id, received)
    }
    // The old lease now has only the holds that have ended. They end last, so that two holds of a client id leave no gap.
    this.#expire(from)
    if (holds.size > 0)
      this.#leases.set(from, { incarnation, holds, cancelTimer: this.#clock.after(LEASE_MS, () => this.#expire(from)) })
    return lacks
  }

  #start(from: NodeId, [, tenant, clientId]: Hold): ReceivedHold {
    const awaited = () => {
      if (received.isAwaited) return
      received.isAwaited = true
      this.#onAwaited(from)
    }
    const received: ReceivedHold = { end: this.#hold(tenant, clientId, awaited), isAwaited: false }
    return received
  }

  awaitedOf(holder: NodeId): NonNullable<HoldList['awaited']> | null {
    const lease = this.#leases.get(holder)
    const ids = [...(lease?.holds ?? [])].filter(([, { isAwaited }]) => isAwaited).map(([id]) => id)
    return ids.length === 0 ? null : { incarnation: lease!.incarnation, ids }
  }

  stop(): void {
    this.#isStopped = true
    for (const from of this.#leases.keys()) this.#expire(from)
  }

  #expire(from: NodeId): void {
    const lease = this.#leases.get(from)
    this.#leases.delete(from)
    lease?.cancelTimer()
    for (const { end } of lease?.holds.values() ?? []) end()
  }
}

function isValid({ live, added, awaited }: HoldList): boolean {
  if (awaited !== undefined && !(Array.isArray(awaited?.ids) && awaited.ids.length <= HOLDS_MAX)) return false
  if (!Array.isArray(live) || live.length > HOLDS_MAX || !Array.isArray(added) || added.length > ADDED_MAX) return false
  const isHold = (hold: Hold): boolean => typeof hold?.[1] === 'string' && typeof hold[2] === 'string'
  return live.every((difference) => Number.isSafeInteger(difference) && difference > 0) && added.every(isHold)
}
