/** Hot path (benchmark: `insert`): a queue that is not among the deepest costs one failed lookup per batch. */

import { isDeadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { SpaceCeilings } from '../../domain/space-ceiling.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { reachesCeiling } from '../queue/store/ceiling.ts'
import type { QueueState } from '../queue/store/queue-record.ts'
import type { QueueChange } from '../store/effects.ts'
import { GROUP_MARK, nameOf } from '../store/schema.ts'
import { scoreOf, selectQueues, TrackedQueue } from './tracked-queue.ts'
import { QUEUE_KINDS, type QueueKind } from './types.ts'

/** A ranking keeps this many of the deepest queues, and grows to twice as many before it evicts the others. */
export const KEPT_MAX = 1_000
/** With many tenants, the rankings of a kind share this number, but each keeps at least `KEPT_MIN`. */
const KEPT_TOTAL = 20_000
const KEPT_MIN = 20
/** After an eviction, a ranking admits only deeper queues for this long. Then a busy queue can enter again. */
const FLOOR_MS = 5_000

/** One tenant's deepest queues of one kind. */
class Ranking {
  queues = new Map<string, TrackedQueue>()
  floor = 0
  floorUntilMs = 0
  /** The highest score of a queue that was left out. */
  omitted = 0
}

/**
 * The queues that are furthest behind in this node's replicas, so that a listing or a scrape reads no other session.
 * Followers keep it too, so rates survive a change of leader. Splits and merges do not change it.
 */
export class BacklogIndex {
  /** The queues of a suspended tenant are expected to stall, so they have no metrics and are no problem of the cluster. */
  isActive: (tenant: string) => boolean = () => true
  readonly #rankings = {
    session: new Map<string, Ranking>(),
    group: new Map<string, Ranking>(),
    'dead-letters': new Map<string, Ranking>(),
  }
  ceilings: Pick<SpaceCeilings, 'of'> | undefined
  /** The time of the latest applied entry. */
  #nowMs = 0

  apply(changes: readonly QueueChange[], nowMs: number): void {
    this.#nowMs = nowMs
    for (const change of changes) {
      const { name, queue } = change
      if (queue === null) this.delete(name)
      else this.#track(name, queue)?.record(queue, change, nowMs)
    }
  }

  /** Adds a queue that a scan has found. */
  found(name: string, queue: QueueState): void {
    if (this.get(name) === undefined) this.#track(name, queue)
  }

  get(name: string): TrackedQueue | undefined {
    return this.#rankings[kindOf(name)].get(tenantOf(name))?.queues.get(name)
  }

  /** Whether a queue refuses publishers because disk space is short. */
  isAtCeiling({ name, state }: Pick<TrackedQueue, 'name' | 'state'>): boolean {
    return reachesCeiling(state, this.ceilings?.of(tenantOf(name))?.bytes)
  }

  delete(name: string): void {
    const rankings = this.#rankings[kindOf(name)]
    const ranking = rankings.get(tenantOf(name))
    if (!ranking?.queues.delete(name)) return
    if (ranking.queues.size === 0 && ranking.omitted === 0) rankings.delete(tenantOf(name))
  }

  deleteTenant(tenant: string): void {
    for (const rankings of Object.values(this.#rankings)) rankings.delete(tenant)
  }

  deleteWithin(bounds: Bounds): void {
    for (const { name } of QUEUE_KINDS.flatMap((kind) => this.within(bounds, kind))) this.delete(name)
  }

  within(bounds: Bounds, kind: QueueKind, only?: string): TrackedQueue[] {
    const start = bounds.start === undefined ? '' : nameOf(bounds.start)
    const end = bounds.end === undefined ? '\u0100' : nameOf(bounds.end)
    const found: TrackedQueue[] = []
    for (const tenant of only === undefined ? this.#rankings[kind].keys() : [only]) {
      if (`${tenant}\x01` <= start || tenant >= end) continue
      for (const queue of this.#rankings[kind].get(tenant)?.queues.values() ?? []) {
        if (queue.name >= start && queue.name < end) found.push(queue)
      }
    }
    return found
  }

  /** Whether queues of the tenant were left out. */
  omits(tenant: string, kind: QueueKind): boolean {
    return (this.#rankings[kind].get(tenant)?.omitted ?? 0) > 0
  }

  /** Whether so many of the kept queues have drained that those left out may now be the deepest. */
  needsScan(tenant: string, kind: QueueKind): boolean {
    if (!this.omits(tenant, kind)) return false
    const { queues, omitted } = this.#rankings[kind].get(tenant)!
    return [...queues.values()].filter(({ state }) => scoreOf(state) >= omitted).length < this.#kept(kind) / 2
  }

  /** Called before a scan offers all of a tenant's queues again. */
  beginScan(tenant: string): void {
    for (const rankings of Object.values(this.#rankings)) {
      const ranking = rankings.get(tenant)
      if (ranking !== undefined) ranking.omitted = ranking.floorUntilMs = 0
    }
  }

  #track(name: string, state: QueueState): TrackedQueue | null {
    const kind = kindOf(name)
    let ranking = this.#rankings[kind].get(tenantOf(name))
    const known = ranking?.queues.get(name)
    if (known?.state.incarnation === state.incarnation) return known
    if (known !== undefined) ranking!.queues.delete(name)
    const score = scoreOf(state)
    if (score === 0 && kind !== 'group') return null
    if (ranking === undefined) this.#rankings[kind].set(tenantOf(name), (ranking = new Ranking()))
    if (ranking.queues.size >= 2 * this.#kept(kind)) this.#evict(ranking, this.#kept(kind))
    if (score <= ranking.floor && this.#nowMs < ranking.floorUntilMs) {
      ranking.omitted = Math.max(ranking.omitted, score)
      return null
    }
    const queue = new TrackedQueue(name, state)
    ranking.queues.set(name, queue)
    return queue
  }

  #kept(kind: QueueKind): number {
    return Math.max(KEPT_MIN, Math.min(KEPT_MAX, Math.floor(KEPT_TOTAL / this.#rankings[kind].size)))
  }

  #evict(ranking: Ranking, kept: number): void {
    const all = [...ranking.queues.values()]
    ranking.queues = new Map(selectQueues(all, kept, kept >> 2, this.#nowMs).map((queue) => [queue.name, queue]))
    ranking.floor = all.reduce(
      (max, { name, state }) => (ranking.queues.has(name) ? max : Math.max(max, scoreOf(state))),
      0,
    )
    ranking.floorUntilMs = this.#nowMs + FLOOR_MS
    ranking.omitted = Math.max(ranking.omitted, ranking.floor)
  }
}

export function tenantOf(name: string): string {
  return name.slice(0, name.indexOf('\0'))
}

export function kindOf(name: string): QueueKind {
  const at = name.indexOf('\0') + 1
  if (name[at] !== GROUP_MARK) return 'session'
  return isDeadLetterInbox(name.slice(at)) ? 'dead-letters' : 'group'
}
