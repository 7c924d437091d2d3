import type { Logger } from '../../base/logging.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { isConnectorInbox, parseConnectorInbox } from '../../domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import { QueueFull } from '../../domain/refusals.ts'
import { ceilingRefusal, type SpaceCeilings, spaceRemedy } from '../../domain/space-ceiling.ts'
import { backlogNameOf } from '../backlog/local-sizes.ts'
import type { InboxKey, LimitsProvider, QueueBackpressure, QueueSpace, WhenFull } from '../contract.ts'
import { throughPartitions } from '../partitions/tree.ts'
import type { InboxRanges } from '../ranges.ts'
import { GROUP_MARK, inboxStart, ownerNameOf } from '../store/schema.ts'
import type { LimitReviews } from './limit-reviews.ts'
import { QueueCredit } from './queue-credit.ts'
import type { BacklogState } from './store/types.ts'

/** Publishers wait this long for a connected consumer that finishes no message. A connector has no long jobs. */
const STUCK_MS = 30_000
const CONNECTOR_STUCK_MS = 5_000
/** The interval between the probes of a queue without credit grows from the first to the second while it stalls. */
const PROBE_MS_MIN = 10
const PROBE_MS = 100
/** The interval for any other queue. One that is not full is forgotten after a whole interval without a message. */
const IDLE_PROBE_MS = 1_000
/** Maximum probes in flight. If more are due, they take turns. */
const PROBES_MAX = 256
/** A queue keeps its last known state for this long, which outlasts an election. */
const UNREADABLE_MS = 10_000
/** A full queue is idle when no message has been published to it for this long. */
const IDLE_MS = 60_000
/**
 * Above this many queues of a tenant, idle ones are forgotten and only full ones are added. A forgotten queue takes one
 * more burst.
 */
const QUEUES_MAX = 256

interface WatchedQueue {
  readonly key: InboxKey
  readonly credit: QueueCredit
  /** The callbacks of the waiting publishers, in the order of their turns. */
  readonly waiters: Set<() => void>
  provider: LimitsProvider | undefined
  usedAtMs: number
  seenAtMs: number
  isLogged: boolean
  /** Null while a probe is due or in flight. */
  timer: { atMs: number; cancel: () => void } | null
}

interface Parts {
  ranges: Pick<InboxRanges, 'query' | 'mutate'>
  reviews: LimitReviews
  clock: Clock
  random: Random
  log: Logger
  ceilings: Pick<SpaceCeilings, 'of'>
}

/**
 * Watches the queues that are full or nearly so: those with backpressure, and any at its tenant's ceiling. Their publishers
 * wait, or are refused, before any subscriber gets the message. A full queue gets no inserts, so its probes also renew its
 * limits and expire its entries.
 */
export class FullQueues implements QueueBackpressure {
  readonly #parts: Parts
  readonly #queues = new Map<TenantId, Map<InboxId, WatchedQueue>>()
  readonly #due = new Set<WatchedQueue>()
  #probes = 0
  #isClosed = false

  constructor(parts: Parts) {
    this.#parts = parts
  }

  watches(tenant: TenantId): boolean {
    return (this.#queues.size > 0 && this.#queues.has(tenant)) || this.#parts.ceilings.of(tenant)?.bytes === 0
  }

  watched(tenant: TenantId): InboxId[] {
    return [...(this.#queues.get(tenant)?.keys() ?? [])]
  }

  has(key: InboxKey): boolean {
    const credit = this.#use(key)?.credit
    return credit?.isFull === true && !credit.isCeiling
  }

  isAtCeiling(key: InboxKey): boolean {
    const ceiling = this.#parts.ceilings.of(key.tenant)
    if (ceiling === undefined) return false
    const credit = this.#use(key)?.credit
    return ceiling.bytes === 0 || (credit?.isFull === true && credit.isCeiling)
  }

  tenantRefusal(tenant: TenantId): QueueFull | null {
    const ceiling = this.#parts.ceilings.of(tenant)
    return ceiling?.bytes === 0 ? ceilingRefusal(tenant, ceiling.largest.name, ceiling.largest) : null
  }

  add(key: InboxKey, provider?: LimitsProvider): void {
    this.report(key, { messages: 0, bytes: 0, removed: 0, mayDrain: true }, provider)
  }

  refusal(key: InboxKey, whenFull: WhenFull = 'refuse'): QueueFull | null {
    const stopped = this.tenantRefusal(key.tenant)
    if (stopped !== null) return stopped
    const queue = this.#use(key)
    if (queue === undefined || !queue.credit.isSpent) return null
    this.#schedule(queue)
    const isRefused = whenFull === 'refuse' ? queue.credit.isFull : queue.credit.isStuck(queue.usedAtMs)
    if (!isRefused && whenFull !== 'wait') return null
    const large = queue.credit.isCeiling ? backlogNameOf(key.inbox) : null
    const error = large ? ceilingRefusal(key.tenant, ownerNameOf(key.inbox), large) : queueFull(key.inbox, true)
    if (!isRefused) {
      error.wait = (retry) => {
        queue.waiters.add(retry)
        return () => void queue.waiters.delete(retry)
      }
    } else if (!queue.isLogged) {
      queue.isLogged = true
      const cause = large && { cause: 'disk space is short', remedy: spaceRemedy(key.tenant, large) }
      this.#parts.log.warn({ tenant: key.tenant, queue: error.owner, ...cause }, 'Queue full: refusing publishers')
    }
    return error
  }

  /** Returns the credit of a watched queue. */
  creditOf(key: InboxKey): QueueCredit | undefined {
    return this.#use(key)?.credit
  }

  /** Records the space that an insert has left in a queue. */
  report(key: InboxKey, space: QueueSpace, provider: LimitsProvider | undefined): void {
    const nowMs = this.#parts.clock.monotonic()
    let queue = this.#use(key)
    if (queue === undefined) {
      const queues = this.#queues.get(key.tenant) ?? new Map<InboxId, WatchedQueue>()
      if (this.#isClosed || (queues.size >= QUEUES_MAX && space.messages > 0 && space.bytes > 0)) return
      const credit = new QueueCredit(isConnectorInbox(key.inbox) ? CONNECTOR_STUCK_MS : STUCK_MS, nowMs)
      queue = {
        key,
        credit,
        waiters: new Set(),
        provider,
        usedAtMs: nowMs,
        seenAtMs: nowMs,
        isLogged: false,
        timer: UNSCHEDULED,
      }
      this.#queues.set(key.tenant, queues.set(key.inbox, queue))
    }
    queue.provider ??= provider
    queue.credit.reported(space, nowMs)
    this.#schedule(queue)
  }

  close(): void {
    this.#isClosed = true
    this.#due.clear()
    for (const queues of this.#queues.values()) for (const { timer } of queues.values()) timer?.cancel()
  }

  #use({ tenant, inbox }: InboxKey): WatchedQueue | undefined {
    const queue = this.#queues.get(tenant)?.get(inbox)
    if (queue !== undefined) queue.usedAtMs = this.#parts.clock.monotonic()
    return queue
  }

  /** Schedules a queue's next probe, or brings it forward. */
  #schedule(queue: WatchedQueue): void {
    const { clock, random } = this.#parts
    const { credit, timer } = queue
    const nowMs = clock.monotonic()
    // A ceiling can stop thousands of abandoned queues, for which no publisher waits.
    const isUrgent = credit.isSpent && nowMs - queue.usedAtMs < IDLE_MS && !(credit.isCeiling && credit.isStuck(nowMs))
    const intervalMs = isUrgent ? Math.min(PROBE_MS, PROBE_MS_MIN + credit.stalledMs(nowMs)) : IDLE_PROBE_MS
    if (this.#isClosed || timer === null || timer.atMs <= nowMs + intervalMs) return
    timer.cancel()
    // Without jitter, the same node would always be the first to see free space.
    const delayMs = intervalMs * (1 - random.float() / 2)
    const cancel = clock.after(delayMs, () => {
      queue.timer = null
      this.#due.add(queue)
      if (this.#probes < PROBES_MAX) void this.#probeDue()
    })
    queue.timer = { atMs: nowMs + delayMs, cancel }
  }

  #reschedule(queue: WatchedQueue): void {
    queue.timer = UNSCHEDULED
    this.#schedule(queue)
  }

  async #probeDue(): Promise<void> {
    this.#probes++
    for (const queue of this.#due) {
      this.#due.delete(queue)
      queue.credit.probeBegan()
      const root = inboxStart(queue.key.tenant, queue.key.inbox)
      const states = await throughPartitions(root, (key) => this.#read(queue, key)).catch(() => null)
      if (this.#isClosed) break
      // A queue that stays unreadable is forgotten. The next insert then goes to storage, and gets the real error.
      if (states === null && this.#parts.clock.monotonic() - queue.seenAtMs < UNREADABLE_MS) this.#reschedule(queue)
      else this.#probed(queue, states?.flatMap(({ result }) => result?.space ?? []) ?? [])
    }
    this.#probes--
  }

  /** Reads one partition, and starts the upkeep that it needs. */
  async #read({ key: name, provider }: WatchedQueue, key: Uint8Array): Promise<BacklogState | null> {
    const { ranges, reviews } = this.#parts
    const ceiling = this.#parts.ceilings.of(name.tenant)
    const query = { type: 'backlog', key, withSpace: true, ...(ceiling && { ceilingBytes: ceiling.bytes }) } as const
    let state = (await ranges.query(key, query)) as BacklogState | null
    if (state?.mayHaveExpired) {
      await ranges.mutate(key, { type: 'drop-expired', key })
      state = (await ranges.query(key, query)) as BacklogState | null
    }
    if (state?.space === undefined || provider === undefined) return state
    if (name.inbox.startsWith(GROUP_MARK)) provider.updateGroup(name, state.incarnation!)
    else if (state.offline !== undefined && state.offline.limitsAtMs < provider.changedAtMs(name.tenant))
      reviews.request(name, state.offline, provider)
    return state
  }

  #probed(queue: WatchedQueue, spaces: readonly QueueSpace[]): void {
    const { key, credit, waiters } = queue
    const nowMs = this.#parts.clock.monotonic()
    const queues = this.#queues.get(key.tenant)!
    credit.probed(spaces, nowMs)
    queue.seenAtMs = nowMs
    if (waiters.size > 0) queue.usedAtMs = nowMs
    if (!credit.isFull) queue.isLogged = false
    const idleMs = nowMs - queue.usedAtMs
    const isIdle = credit.isFull ? idleMs >= IDLE_MS && queues.size > QUEUES_MAX : idleMs >= IDLE_PROBE_MS
    if (spaces.length === 0 || isIdle) {
      queues.delete(key.inbox)
      if (queues.size === 0) this.#queues.delete(key.tenant)
    } else this.#reschedule(queue)
    for (const retry of waiters) {
      if (credit.isSpent && !credit.isStuck(nowMs)) break
      waiters.delete(retry)
      retry()
    }
  }
}

const UNSCHEDULED = { atMs: Number.POSITIVE_INFINITY, cancel(): void {} }

/** Returns the error for a publish that a session's, group's or connector's queue has no space for. */
export function queueFull(inbox: InboxId, isUndelivered = false): QueueFull {
  const what = isConnectorInbox(inbox) ? `the backlog of connector "${parseConnectorInbox(inbox).name}"` : undefined
  return new QueueFull(ownerNameOf(inbox), isUndelivered, what)
}
