import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import { EVENTS, type EventLevel, type EventType } from './catalogue.ts'
import type { BrokerEvent, EventPlugin } from './contract.ts'
import type { DropCounters } from './drop-counters.ts'

export interface EventLogOptions {
  logger: Logger
  clock: Clock
  /** The minimum level of the events that are logged. */
  level: EventLevel
  /**
   * Maximum log lines per period for one event type, reason and tenant. Further events are counted, and the count is
   * logged when the period ends.
   */
  linesMax: number
  periodMs: number
}

interface Window {
  written: number
  suppressed: number
}

/** Counts the log lines of one event type and reason in the current rate limit period. */
interface Cause {
  type: EventType
  reason: string | undefined
  written: number
  byTenant: Map<string, Window>
  /**
   * The number of events that were not logged because the rate limiter was already tracking {@link TENANTS_MAX} other
   * tenants.
   */
  suppressedOfOthers: number
}

/**
 * Maximum number of tenants that the log rate limiter tracks for one event type and reason in one period. Without a
 * limit, refused clients could add any number of tenants by making up their names.
 */
const TENANTS_MAX = 100
/**
 * Limits logging when many tenants report the same kind of event. Once they have together logged this many times one
 * tenant's allowance, each tenant may log only one such line per period.
 */
const FULL_WINDOWS_MAX = 5
/** Maximum length of a text field in a log line. A client id, user name or topic can have 65,535 bytes. */
const TEXT_CHARACTERS_MAX = 256
const LOGIN_FAILURES: readonly unknown[] = ['bad-credentials', 'not-authorized', 'auth-method', 'auth-aborted']

const LEVELS: readonly EventLevel[] = ['debug', 'info', 'warn']

/**
 * Writes events to the log. Each combination of event type, reason and tenant has its own rate limit. A storm of
 * refused clients thus neither fills the disk nor hides other events. A disconnect that the broker caused is logged at
 * `info`, any other at `debug`.
 *
 * Events about single messages are never logged, because they would fill the log and slow down delivery. Dropped
 * messages are instead summarized once per period, with one line for each of the counters that rose most.
 */
export class EventLog implements EventPlugin {
  readonly name = 'log'
  /** The event types to log. The event bus reads them when this listener is added. */
  types: readonly EventType[]
  readonly #options: EventLogOptions
  readonly #drops: DropCounters
  readonly #causes = new Map<string, Cause>()
  #level: EventLevel
  readonly #dropsWritten = new Map<string, number>()
  readonly #periods: BackgroundTask
  /** The number of all dropped messages at the end of the last period. */
  #droppedBefore = 0

  constructor(options: EventLogOptions, drops: DropCounters) {
    this.#options = options
    this.#drops = drops
    this.#periods = new BackgroundTask(options.clock, () => {
      this.#endPeriod()
      return options.periodMs
    })
    this.#level = options.level
    this.types = typesFrom(options.level)
  }

  /**
   * Sets the minimum level of the events to log. The caller must then register this logger with the event bus again,
   * because the bus reads a listener's event types only at registration.
   */
  setLevel(level: EventLevel): void {
    this.#level = level
    this.types = typesFrom(level)
  }

  start(): void {
    this.#periods.wake(this.#options.periodMs)
  }

  stop(): Promise<void> {
    this.#periods.cancel()
    this.#endPeriod()
    return Promise.resolve()
  }

  report(event: BrokerEvent): void {
    const { type, clientId, reasonCode } = event
    const level = isBrokerDisconnect(event) ? 'info' : EVENTS[type].level
    if (LEVELS.indexOf(level) < LEVELS.indexOf(this.#level)) return
    const tenant = shortened(event.tenant || String(event.detail.claimedTenant ?? ''))
    if (!this.#admits(type, event.detail.reason as string | undefined, tenant)) return
    const fields: Record<string, unknown> = { event: type, tenant, clientId: shortened(clientId), reasonCode }
    for (const [name, value] of Object.entries(event.detail)) {
      if (name === 'claimedTenant') continue
      // Shorten text that clients supply. The field `message` is written by the broker and already has a length limit.
      fields[name] = typeof value === 'string' && name !== 'message' ? shortened(value) : value
    }
    this.#options.logger[level](fields, messageOf(event))
  }

  /** Counts an event against the log rate limit. Returns false if its line is suppressed. */
  #admits(type: EventType, reason: string | undefined, tenant: string): boolean {
    const { linesMax } = this.#options
    const key = `${type} ${reason}`
    let cause = this.#causes.get(key)
    if (cause === undefined) {
      cause = { type, reason, written: 0, byTenant: new Map(), suppressedOfOthers: 0 }
      this.#causes.set(key, cause)
    }
    let window = cause.byTenant.get(tenant)
    if (window === undefined) {
      if (cause.byTenant.size >= TENANTS_MAX) {
        cause.suppressedOfOthers++
        return false
      }
      window = { written: 0, suppressed: 0 }
      cause.byTenant.set(tenant, window)
    } else if (window.written >= linesMax || cause.written >= linesMax * FULL_WINDOWS_MAX) {
      window.suppressed++
      return false
    }
    window.written++
    cause.written++
    return true
  }

  #endPeriod(): void {
    const { logger } = this.#options
    const message = 'Similar log lines were suppressed'
    for (const { type: event, reason, byTenant, suppressedOfOthers } of this.#causes.values()) {
      const cause = reason === undefined ? { event } : { event, reason }
      for (const [tenant, { suppressed }] of byTenant) {
        if (suppressed > 0) logger.info({ ...cause, tenant, count: suppressed }, message)
      }
      if (suppressedOfOthers > 0) logger.info({ ...cause, count: suppressedOfOthers }, message)
    }
    this.#causes.clear()
    this.#writeDrops()
    for (const { tenant, clientId, count } of this.#drops.overflows.take(this.#options.linesMax)) {
      logger.warn(
        { tenant, clientId: shortened(clientId), reason: 'queue-full', count },
        'Queue is full: messages were dropped',
      )
    }
  }

  /**
   * Logs how many messages were dropped in the last period, by tenant and reason. Only the highest counts get their own
   * log line, because there may be thousands of tenants.
   */
  #writeDrops(): void {
    const dropped = this.#drops.total
    if (dropped === this.#droppedBefore) return
    this.#droppedBefore = dropped
    const { logger, linesMax } = this.#options
    const risen: { tenant: string; reason: string; count: number }[] = []
    this.#drops.forEach((tenant, reason, total) => {
      const key = `${reason}\0${tenant}`
      const count = total - (this.#dropsWritten.get(key) ?? 0)
      this.#dropsWritten.set(key, total)
      if (count > 0) risen.push({ tenant, reason, count })
    })
    risen.sort((a, b) => b.count - a.count)
    // MQTT does not queue QoS 0 messages for offline sessions, so those drops need no attention.
    const levelOf = (drops: typeof risen) => (drops.every(({ reason }) => reason === 'offline') ? 'info' : 'warn')
    for (const each of risen.slice(0, linesMax))
      logger[levelOf([each])]({ event: 'message.dropped', ...each }, 'Messages were dropped')
    const rest = risen.slice(linesMax).reduce((sum, { count }) => sum + count, 0)
    if (rest === 0) return
    logger[levelOf(risen.slice(linesMax))](
      { event: 'message.dropped', count: rest },
      'More messages were dropped: see /metrics for counts by tenant and reason',
    )
  }
}

function isBrokerDisconnect({ type, detail }: BrokerEvent): boolean {
  return type === 'client.disconnected' && detail.initiator === 'broker'
}

function messageOf(event: BrokerEvent): string {
  const { type, detail } = event
  if (isBrokerDisconnect(event)) return 'Client disconnected by the broker'
  if (type !== 'client.refused') return EVENTS[type].sentence
  if (LOGIN_FAILURES.includes(detail.reason)) return 'Authentication failed'
  return detail.initiator === 'broker' ? 'Connection refused' : 'Connection closed before CONNACK'
}

function shortened(text: string): string {
  return text.length > TEXT_CHARACTERS_MAX ? `${text.slice(0, TEXT_CHARACTERS_MAX)}...` : text
}

function typesFrom(level: EventLevel): EventType[] {
  const least = LEVELS.indexOf(level)
  const types = Object.keys(EVENTS) as EventType[]
  return types.filter((type) => {
    if (type === 'message.dropped' || 'perMessage' in EVENTS[type]) return false
    // Always listen for disconnect events, whatever the minimum log level is. The level of each one is known only when
    // it occurs, because it depends on whether the broker caused the disconnect.
    return type === 'client.disconnected' || LEVELS.indexOf(EVENTS[type].level) >= least
  })
}
