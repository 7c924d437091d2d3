/**
 * Repairs retained presence states in the background. It deletes the offline states of clients that `presenceClientIds`
 * excludes, because they are no longer updated. An online state is still true, and its disconnect is recorded.
 *
 * It also moves states to their current topics: release fa4c17ad wrote the control characters of a client id into the
 * topic, and such a state stays there for as long as its client is connected.
 */

import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { backoffMs } from '../base/scheduling/backoff.ts'
import { type Pace, restMs } from '../base/scheduling/rest.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import { type Message, NO_BYTES } from '../domain/message.ts'
import { PRESENCE_PREFIX, presenceStateOf, presenceTopic, withCurrentTopic } from '../domain/presence.ts'
import { isValidTopicName } from '../domain/topic.ts'
import type { RangeDescriptor } from '../kv/range/coprocessor.ts'
import type { TenantSettings } from '../plugin/index.ts'
import { PAGE_MESSAGES_MAX, type Retain, topicKey } from '../retain/index.ts'
import {
  isPresenceClient,
  PRESENCE_GRACE_MS,
  type SettingsSource,
  sameSetting,
  type TenantStates,
} from '../tenant/index.ts'
import { READ_BYTES_MAX } from './state-keys.ts'

/** The repair checks for unscanned ranges at an interval that doubles, because leaders change mostly after a start. */
const CHECK_MS_MIN = 1_000
const CHECK_MS_MAX = 300_000
const PACE: Pace = { share: 0.1, msMin: 50, msMax: 100 }
/** Maximum deletions in flight. Each batch is followed by a rest. */
const DELETES_MAX = 125
/**
 * An excluded client that was recorded at CONNECT still gets an offline state. A tenant with patterns is therefore
 * scanned again after this time, and then at intervals that grow by this factor.
 */
const RESCAN_MS_MIN = 300_000
const RESCAN_FACTOR = 4
const NO_LIMITS = { topicsMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY }

type Range = Pick<RangeDescriptor, 'id' | 'start' | 'end'>

export interface PresenceRepairParts {
  retain: Pick<Retain, 'match' | 'set' | 'view' | 'watchTenants'>
  settings: Pick<SettingsSource, 'of' | 'onChange'>
  /** Nothing is stored for a tenant that is being deleted. */
  states?: Pick<TenantStates, 'of'>
  /** The `retain` ranges that this node leads. */
  led: () => readonly Range[]
  clock: Clock
  log: Logger
}

/** The scans of one tenant under unchanged conditions. */
interface Schedule {
  patterns: readonly string[]
  /** The earliest time of a range's first scan. With patterns it is late, so that a wrong one can be corrected. */
  firstMs: number
  /** The next scan of each range that has had one, by range id. */
  ranges: Map<string, { dueMs: number; intervalMs: number }>
}

/**
 * Scans the states of each tenant that has presence on: once in each range that this node leads, and again when all
 * nodes are upgraded or the tenant's patterns change.
 */
export class PresenceRepair {
  readonly #parts: PresenceRepairParts
  readonly #schedules = new Map<TenantId, Schedule>()
  /** The tenants that may need a scan. A check visits no others. */
  readonly #pending = new Set<TenantId>()
  /** The tenants whose next scan is not due yet, with its time, and the earliest of those times. */
  readonly #deferred = new Map<TenantId, number>()
  #deferredMs = Number.POSITIVE_INFINITY
  /** The ranges of the previous check. */
  #checked = new Set<string>()
  readonly #unsubscribe: (() => void)[]
  readonly #checks: BackgroundTask
  #checkCount = 0
  /** Abandons a scan that is resting. */
  #cancelRest = () => {}

  constructor(parts: PresenceRepairParts) {
    this.#parts = parts
    this.#checks = new BackgroundTask(parts.clock, () => this.#check())
    this.#checks.wake(CHECK_MS_MIN)
    this.#unsubscribe = [
      parts.settings.onChange((tenant, settings) => this.#settingsChanged(tenant, settings)),
      parts.retain.watchTenants((tenant) => this.#pending.add(tenant)),
    ]
  }

  stop(): void {
    this.#checks.stop()
    this.#schedules.clear()
    for (const unsubscribe of this.#unsubscribe) unsubscribe()
    this.#cancelRest()
  }

  #settingsChanged(tenant: TenantId, { presence, presenceClientIds }: TenantSettings): void {
    if (presence && sameSetting(this.#schedules.get(tenant)?.patterns, presenceClientIds)) return
    this.#schedules.delete(tenant)
    if (presence) this.#pending.add(tenant)
  }

  async #check(): Promise<number> {
    const { retain, led, log } = this.#parts
    const ranges = retain.view().count(null, 'topics') === 0 ? [] : led()
    const views = ranges.map((range) => ({ range, stored: retain.view(new Set([range.id])) }))
    this.#findPending(ranges)
    for (const tenant of [...this.#pending]) {
      this.#pending.delete(tenant)
      try {
        for (const { range, stored } of views) {
          const schedule = stored.has(tenant) ? this.#dueSchedule(tenant, range) : null
          if (schedule !== null) await this.#repair(tenant, range, schedule)
        }
      } catch (error) {
        this.#pending.add(tenant)
        log.debug({ err: error }, 'Cannot repair presence states: retrying later')
        break
      }
    }
    return backoffMs(++this.#checkCount + 1, CHECK_MS_MIN, CHECK_MS_MAX)
  }

  /** Adds the tenants of newly led ranges, and those whose deferred scan is due. */
  #findPending(ranges: readonly Range[]): void {
    const { retain, clock } = this.#parts
    const before = this.#checked
    const ids = ranges.map(({ id }) => id)
    this.#checked = new Set(ids)
    const added = ids.filter((id) => !before.has(id))
    for (const tenant of retain.view(new Set(added)).tenantsAfter('', Infinity)) this.#pending.add(tenant as TenantId)
    const nowMs = clock.monotonic()
    if (nowMs < this.#deferredMs) return
    this.#deferredMs = Number.POSITIVE_INFINITY
    for (const [tenant, dueMs] of this.#deferred) {
      if (dueMs > nowMs) this.#defer(tenant, dueMs)
      else {
        this.#deferred.delete(tenant)
        this.#pending.add(tenant)
      }
    }
  }

  #defer(tenant: TenantId, dueMs: number): void {
    if (dueMs === Number.POSITIVE_INFINITY) return
    this.#deferred.set(tenant, Math.min(dueMs, this.#deferred.get(tenant) ?? dueMs))
    this.#deferredMs = Math.min(this.#deferredMs, dueMs)
  }

  /** Returns the tenant's schedule if a scan of this range is due. A later scan is deferred. */
  #dueSchedule(tenant: TenantId, { id }: Range): Schedule | null {
    const schedule = this.#scheduleOf(tenant)
    if (schedule === null) return null
    const dueMs = schedule.ranges.get(id)?.dueMs ?? schedule.firstMs
    if (this.#parts.clock.monotonic() >= dueMs) return schedule
    this.#defer(tenant, dueMs)
    return null
  }

  async #repair(tenant: TenantId, range: Range, schedule: Schedule): Promise<void> {
    await this.#scan(tenant, range, schedule)
    const last = schedule.ranges.get(range.id)
    const intervalMs = last === undefined ? RESCAN_MS_MIN : RESCAN_FACTOR * last.intervalMs
    const dueMs = schedule.patterns.length === 0 ? Number.POSITIVE_INFINITY : this.#parts.clock.monotonic() + intervalMs
    schedule.ranges.set(range.id, { dueMs, intervalMs })
    this.#defer(tenant, dueMs)
  }

  /** Returns null if the tenant needs no scan. */
  #scheduleOf(tenant: TenantId): Schedule | null {
    const { presence, presenceClientIds: patterns } = this.#parts.settings.of(tenant)
    if (!presence || this.#checks.isStopped) return null
    let schedule = this.#schedules.get(tenant)
    if (schedule === undefined || !sameSetting(schedule.patterns, patterns)) {
      const firstMs = this.#parts.clock.monotonic() + (patterns.length === 0 ? 0 : PRESENCE_GRACE_MS)
      schedule = { patterns, firstMs, ranges: new Map() }
      this.#schedules.set(tenant, schedule)
    }
    return schedule
  }

  /** The scan ends early if the tenant's patterns change, so that correcting a wrong one saves the remaining states. */
  async #scan(tenant: TenantId, { start, end }: Range, schedule: Schedule): Promise<void> {
    const { retain, clock, log } = this.#parts
    const isCurrent = () => this.#schedules.get(tenant) === schedule
    const first = topicKey(tenant, PRESENCE_PREFIX)
    let after: Uint8Array | null = start !== undefined && Buffer.compare(start, first) > 0 ? start : first
    let count = 0
    while (after !== null && isCurrent() && (end === undefined || Buffer.compare(after, end) < 0)) {
      const request = { after, messagesMax: PAGE_MESSAGES_MAX, bytesMax: READ_BYTES_MAX }
      const beganMs = clock.monotonic()
      const page = await retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      const pauseMs = restMs(PACE, clock.monotonic() - beganMs)
      const excluded: Message[] = []
      for (const message of page.messages) {
        if (isExcluded(message, schedule.patterns)) excluded.push(message)
        else if (withCurrentTopic(message) !== message) await this.#move(tenant, message)
      }
      do {
        const batch = isCurrent() ? excluded.splice(0, DELETES_MAX) : []
        await Promise.all(batch.map((message) => this.#delete(tenant, message)))
        count += batch.length
        if (!this.#checks.isStopped)
          await new Promise<void>((resolve) => (this.#cancelRest = clock.after(pauseMs, resolve)))
      } while (excluded.length > 0 && isCurrent())
      after = page.next
    }
    if (count > 0) log.info({ tenant, count }, 'Deleted the presence states of clients that presenceClientIds excludes')
  }

  /**
   * Copies a state to its current topic. The copy keeps its version, so it cannot replace a newer state. The old topic
   * is cleared last, so a crash loses nothing.
   */
  async #move(tenant: TenantId, message: Message): Promise<void> {
    const { retain, log } = this.#parts
    const { clientId } = presenceStateOf(message)!
    const topic = presenceTopic(clientId)
    if (isValidTopicName(topic) && this.#parts.states?.of(tenant) !== 'deleting')
      await retain.set(tenant, { ...message, topic }, NO_LIMITS)
    await this.#delete(tenant, message)
    log.info({ tenant, clientId }, 'Moved a presence state to a topic without control characters')
  }

  /** The deletion has the state's version, so a newer state survives it. */
  #delete(tenant: TenantId, message: Message): Promise<unknown> {
    if (this.#parts.states?.of(tenant) === 'deleting') return Promise.resolve()
    return this.#parts.retain.set(tenant, { ...message, payload: NO_BYTES }, NO_LIMITS)
  }
}

function isExcluded(message: Message, patterns: readonly string[]): boolean {
  const state = patterns.length === 0 ? null : presenceStateOf(message)
  return state !== null && !state.online && !isPresenceClient(patterns, state.clientId)
}
