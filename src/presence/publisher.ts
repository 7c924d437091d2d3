import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink } from '../base/metrics.ts'
import { TaskTracker } from '../base/scheduling/task-tracker.ts'
import { toCivil, whenCivilSettled } from '../base/time/civil-time.ts'
import type { Clock } from '../base/time/clock.ts'
import { hlcToMs } from '../base/time/hlc.ts'
import type { InboxId } from '../domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../domain/message.ts'
import { encodePresence, formerPresenceTopic, presenceTopic } from '../domain/presence.ts'
import { isValidTopicName } from '../domain/topic.ts'
import { PRESENCE_RETRY_MS, type PresenceChange, type PresencePublisher } from '../inbox/index.ts'
import type { Router } from '../mqtt/index.ts'
import { type RetainStateParts, retainState } from './retain-state.ts'

/** States are collected for this long, so that their commands share log entries and a superseded one is skipped. */
const BATCH_MS = 20
/** Maximum states in flight. The limit keeps space in the proposal queues for wills and connected clients. */
const IN_FLIGHT_MAX = 256
/** Maximum states that wait in memory. Further ones stay on disk until their ranges announce them again. */
const WAITING_MAX = 100_000

export interface PresenceParts extends RetainStateParts {
  router: Pick<Router, 'publish' | 'retainer'>
  clock: Clock
  log: Logger
}

/**
 * Publishes the presence states of the `inbox` ranges that this node leads. Nothing is retried here, because a range
 * announces a state until it is confirmed.
 */
export class Presence implements PresencePublisher {
  readonly #parts: PresenceParts
  /** The newest state of each client that waits, in order of arrival, by session name. */
  readonly #waiting = new Map<string, { change: PresenceChange; announcedAtMs: number }>()
  /** The version in flight of each client. A client has at most one, so that its states are published in order. */
  readonly #inFlight = new Map<string, number>()
  readonly #tasks = new TaskTracker()
  #isScheduled = false
  #published = 0
  #failed = 0
  #warnedAtMs = Number.NEGATIVE_INFINITY

  constructor(parts: PresenceParts) {
    this.#parts = parts
  }

  announce(change: PresenceChange): void {
    const { name, state } = change
    if (this.#inFlight.get(name) === state.version) return
    if (this.#waiting.size >= WAITING_MAX && !this.#waiting.has(name)) return
    this.#waiting.set(name, { change, announcedAtMs: this.#parts.clock.monotonic() })
    this.#schedule()
  }

  async settled(msMax: number): Promise<void> {
    const { clock } = this.#parts
    const untilMs = clock.monotonic() + msMax
    while (this.#waiting.size + this.#inFlight.size > 0 && clock.monotonic() < untilMs) {
      this.#startBatch()
      await this.#tasks.settled(clock, untilMs - clock.monotonic())
    }
  }

  /** Drops the unpublished states of a deleted tenant. */
  forget(tenant: string): void {
    for (const [name, { change }] of this.#waiting) if (change.tenant === tenant) this.#waiting.delete(name)
  }

  collect(sink: MetricSink): void {
    sink.counter('flockmq_presence_published_total', 'Presence states published', this.#published)
    sink.counter('flockmq_presence_failed_total', 'Failed attempts to publish a presence state', this.#failed)
    const pending = this.#waiting.size + this.#inFlight.size
    sink.gauge('flockmq_presence_pending', 'Presence states that this node has yet to publish', pending)
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.size === 0) return
    this.#isScheduled = true
    this.#parts.clock.after(BATCH_MS, () => {
      this.#isScheduled = false
      this.#startBatch()
    })
  }

  #startBatch(): void {
    const nowMs = this.#parts.clock.monotonic()
    for (const [name, { change, announcedAtMs }] of this.#waiting) {
      if (this.#inFlight.size >= IN_FLIGHT_MAX) return
      if (this.#inFlight.has(name)) continue
      this.#waiting.delete(name)
      // A state that is still current has been announced again by now, perhaps to another leader.
      if (nowMs - announcedAtMs > 2 * PRESENCE_RETRY_MS) continue
      this.#inFlight.set(name, change.state.version)
      this.#tasks.add(this.#run(change))
    }
  }

  async #run(change: PresenceChange): Promise<void> {
    try {
      if (await this.#publish(change)) change.confirm()
    } catch (error) {
      this.#failed++
      this.#warn(error, change)
    }
    this.#inFlight.delete(change.name)
    this.#schedule()
  }

  /**
   * Retains the state and then routes it, so that a later subscription never finds an older state than a subscriber has
   * seen. Returns false if a newer state is retained.
   */
  async #publish({ tenant, state, retentionSeconds }: PresenceChange): Promise<boolean> {
    const { router, clock } = this.#parts
    const { clientId, online, version } = state
    const settling = whenCivilSettled(clock)
    if (settling !== null) await settling
    const message: Message = {
      topic: presenceTopic(clientId),
      payload: encodePresence({ ...state, timeMs: toCivil(clock, state.timeMs) }),
      qos: 1,
      retain: true,
      properties: NO_BYTES,
      expirySeconds: NO_EXPIRY,
      timestamp: version,
      publisher: clientId,
    }
    // A state on the former topic would outlive this one, and the repair could then bring it back.
    const former = formerPresenceTopic(clientId)
    if (former !== message.topic)
      await retainState(this.#parts, tenant, { ...message, topic: former, payload: NO_BYTES })
    // Only a client that an earlier release admitted can have such a long id.
    if (!isValidTopicName(message.topic)) return true
    const ageSeconds = Math.max(0, Math.floor((clock.now() - hlcToMs(version)) / 1_000))
    // Only the retained copy expires. If a queued copy did, its subscriber could be left with an older `online`.
    const retained = online ? message : { ...message, expirySeconds: ageSeconds + retentionSeconds }
    if (!(await retainState(this.#parts, tenant, retained))) return false
    try {
      // With `floor`, a queue drops every older version. No stored session has a name that begins with U+0001.
      const publisher = `\u0001${clientId}` as InboxId
      const dedup = { publisher, number: version, floor: version, repeated: false, isState: true }
      // Its own queue keeps the state from waiting for the client's publishes.
      await router.publish('presence', tenant, message, { dedup, queue: publisher })
    } catch (error) {
      // The router has reported the drop. As with a will, a retry would exceed the quota again.
      if (!(error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED')) throw error
    }
    this.#published++
    return true
  }

  #warn(error: unknown, { tenant, state }: PresenceChange): void {
    const { clock, log } = this.#parts
    if (clock.monotonic() - this.#warnedAtMs < PRESENCE_RETRY_MS) return
    this.#warnedAtMs = clock.monotonic()
    log.warn({ err: error, tenant, clientId: state.clientId }, 'Failed to publish a presence state: retrying later')
  }
}
