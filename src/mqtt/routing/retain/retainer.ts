import { BrokerError, isTemporary } from '../../../base/errors.ts'
import { retry } from '../../../base/scheduling/backoff.ts'
import { isPromise } from '../../../base/scheduling/is-promise.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type Message, messageBytes, NO_BYTES } from '../../../domain/message.ts'
import { isOverQuota } from '../../../domain/refusals.ts'
import { type EventBus, eventFailureReason } from '../../../events/index.ts'
import { refusesGrowth } from '../../../kv/client/transport.ts'
import {
  type Retain,
  RetainFull,
  type RetainReservation,
  type RetainResult,
  type RetainStats,
} from '../../../retain/index.ts'
import type { QuotaIndex, SettingsSource } from '../../../tenant/index.ts'
import type { TenantTraffic } from '../../metrics/tenant-metrics.ts'
import { retainExcess } from '../lookup/fanout-limits.ts'
import type { Deferral, PublishCompletion } from '../publish-completion.ts'
import { Wait } from '../waiting/wait.ts'
import { type ReadResult, RetainAdmission, type StoredSizes } from './retain-admission.ts'

/** `setReliably` makes this many attempts, with this pause between them. */
const ATTEMPTS_MAX = 30
const RETRY_MS = 1_000
/**
 * A reservation costs a read. Messages need none while the quota has capacity for them this many times over, which is
 * more than the cluster stores between two reports of its usage.
 */
const HEADROOM = 10_000

interface RetainerParts {
  clock: Pick<Clock, 'after' | 'monotonic'>
  retain: Retain
  settings: SettingsSource
  traffic: TenantTraffic
  quotas: QuotaIndex
  events: Pick<EventBus, 'drop' | 'report'>
}

/**
 * Stores a retained message within the tenant's quotas and emits its events. Used for both MQTT publishes and the HTTP
 * API.
 */
export class Retainer {
  readonly #parts: RetainerParts
  readonly #admission: RetainAdmission

  constructor(parts: RetainerParts) {
    this.#parts = parts
    this.#admission = new RetainAdmission(parts.retain, parts.settings, parts.clock)
  }

  /**
   * Checks the retained messages of a publish against the quotas, before any is delivered. Returns their refusal, or a
   * deferral. Null means that they are admitted, or that the publish cannot be refused, so that the store decides.
   */
  admit(tenant: TenantId, messages: readonly Message[], completion: PublishCompletion): BrokerError | Deferral {
    if (messages.length === 0 || !completion.mustRetain) return null
    const stored = messages.find(({ payload }) => payload.length > 0)
    const denied = stored && retainExcess(this.#parts.quotas.of(tenant), stored.payload.length)
    const decision = denied ?? this.#admission.decide(tenant, messages, completion.context)
    if (isPromise(decision)) return Wait.for('retained-read', decision)
    if (decision instanceof Error) {
      this.reportFailed(tenant, stored ?? messages[0]!, decision)
      return decision
    }
    completion.retainAdmitted = decision
    return null
  }

  /** See {@link RetainAdmission.readAhead}. */
  readAhead(tenant: TenantId, message: Message, read: ReadResult): void {
    this.#admission.readAhead(tenant, message, read)
  }

  /** Keeps the space of admitted messages that are stored later. Returns a function that frees it. */
  hold(tenant: TenantId, messages: readonly Message[], admitted: StoredSizes): () => void {
    return this.#admission.reserve(tenant, messages, admitted)
  }

  /**
   * Reserves quota for those of the messages that have RETAIN, if they were not admitted. Returns null if they need no
   * reservation.
   */
  reserve(tenant: TenantId, messages: readonly Message[]): RetainReservation | null {
    const { retainTopicsMax: topicsMax, retainBytesMax: bytesMax } = this.#parts.settings.of(tenant)
    const retained = messages.filter(({ retain }) => retain)
    if (retained.length < 2) return null
    const { retainTopics, retainBytes } = this.#parts.quotas.of(tenant).totals
    const bytes = retained.reduce((sum, message) => sum + messageBytes(message), 0)
    if (retainTopics.hasCapacity(retained.length * HEADROOM) && retainBytes.hasCapacity(bytes * HEADROOM)) return null
    return this.#parts.retain.reserve(tenant, retained, { topicsMax, bytesMax })
  }

  /**
   * Stores or clears the topic's retained message.
   * @param received called once a quorum has received the write, possibly before it is on disk
   * @param admitted the result of {@link admit}, if it has admitted the message
   */
  async set(
    tenant: TenantId,
    message: Message,
    reservation: RetainReservation | null = null,
    received?: () => void,
    admitted: StoredSizes | null = null,
  ): Promise<RetainResult> {
    const { retain, settings, quotas, events } = this.#parts
    const { topic, publisher } = message
    const bytes = message.payload.length
    const traffic = this.#parts.traffic.of(tenant)
    traffic.retained++
    traffic.retainedBytes += bytes
    const use = quotas.of(tenant)
    use.charge(use.rates.retainSetsPerSecond, 1)
    use.charge(use.rates.retainSetBytesPerSecond, bytes)
    const { retainTopicsMax: topicsMax, retainBytesMax: bytesMax } = settings.of(tenant)
    const isAdmitted = admitted !== null
    let release = admitted && this.hold(tenant, [message], admitted)
    const ended = this.#admission.writing(tenant, bytes === 0)
    // The reservation ends when the usage includes the message, which can be before the write is acknowledged.
    const counted = (usage: RetainStats): void => {
      this.#admission.note(tenant, usage)
      release?.()
      release = null
    }
    try {
      const full = bytes === 0 || reservation !== null || isAdmitted ? null : retainExcess(use, bytes)
      if (full !== null) throw full
      const result = await retain.set(tenant, message, {
        topicsMax,
        bytesMax,
        received,
        reservation,
        isAdmitted,
        counted,
      })
      if (bytes === 0) events.report('retain.cleared', tenant, publisher, 0, { topic })
      else events.report('retain.stored', tenant, publisher, 0, { topic, bytes })
      return result
    } catch (cause) {
      const error = cause instanceof Error ? cause : new Error(String(cause))
      this.reportFailed(tenant, message, error)
      throw error
    } finally {
      release?.()
      ended()
    }
  }

  /**
   * Call this if a message has been delivered, and its {@link set} has failed. Unless the message will be repeated, its
   * predecessor is deleted, because new subscribers would take that for the current value. Never rejects.
   * @param isRepeated whether the publisher learns of a temporary failure
   */
  async deleteOutdated(tenant: TenantId, message: Message, error: unknown, isRepeated: boolean): Promise<void> {
    // After any other failure, the deletion would fail too, and add to an overload.
    const lacksSpace = isOverQuota(error) || (!isRepeated && error instanceof BrokerError && refusesGrowth(error))
    // A message that is refused for the number of topics has no predecessor.
    if (!lacksSpace || (error instanceof RetainFull && error.of === 'topics')) return
    const deletion = { ...message, payload: NO_BYTES }
    const { retainTopicsMax: topicsMax, retainBytesMax: bytesMax } = this.#parts.settings.of(tenant)
    const counted = (usage: RetainStats) => this.#admission.note(tenant, usage)
    const ended = this.#admission.writing(tenant, true)
    await this.#parts.retain
      .set(tenant, deletion, { topicsMax, bytesMax, counted })
      .catch((failure: Error) => this.reportFailed(tenant, deletion, failure))
    ended()
  }

  /** Like {@link set}, but retries temporary failures. A late attempt cannot replace a newer message. */
  setReliably(tenant: TenantId, message: Message): Promise<RetainResult> {
    return retry(
      this.#parts.clock,
      () => this.set(tenant, message),
      (error, failures) => {
        const isClosed = error instanceof BrokerError && error.code === 'CLOSED'
        return failures < ATTEMPTS_MAX && !isClosed && isTemporary(error) ? RETRY_MS : null
      },
    ).catch(async (error: unknown) => {
      await this.deleteOutdated(tenant, message, error, false)
      throw error
    })
  }

  /** Reports that a message could not be retained. */
  reportFailed(tenant: TenantId, { topic, publisher, qos }: Message, error: Error): void {
    const { events, quotas } = this.#parts
    // The node's totals do not count retained messages, so they have not noticed the refusal.
    if (error instanceof RetainFull) {
      quotas.of(tenant).totals[error.of === 'topics' ? 'retainTopics' : 'retainBytes'].markExceeded()
    }
    const reason = eventFailureReason(error) === 'quota' ? 'quota' : 'store'
    events.report('retain.failed', tenant, publisher, 0, { reason, topic, message: error.message })
    if (reason === 'quota') events.drop('quota', tenant, publisher, topic, qos)
  }
}
