/**
 * Decides whether a send failed because of one message or because of the link. A broker often refuses a message by
 * closing the connection or by never acknowledging it, and an outage looks the same. The state is pure, and one
 * partition keeps it across reconnects.
 *
 * 1. If two attempts fail at the same message, the messages that were in flight are sent one at a time.
 * 2. A message that fails alone is the suspect. Before each further attempt, the link must pass a check: it answers
 *    pings for longer than the suspect took to fail, and accepts a later message, the witness.
 * 3. A failure right after a passed check is a strike. A failed ping clears the strikes. With enough of them, the
 *    suspect is rejected.
 *
 * A message with a trait that brokers are known to refuse needs no witness, until this broker has accepted that trait.
 *
 * A reason code about the broker's state, such as quota exceeded, makes a message a suspect only after a grace period.
 * Then each strike needs its own witness, and a failed witness clears the strikes.
 */
import { evictOldest } from '../../base/collections/bounded-map.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import type { OutboundMessage, SendResult } from '../contract.ts'

/** The reason codes which mean that the remote broker will never accept this message. */
export const PERMANENT: ReadonlySet<unknown> = new Set([
  REASON.NOT_AUTHORIZED,
  REASON.TOPIC_NAME_INVALID,
  REASON.PACKET_TOO_LARGE,
  REASON.PAYLOAD_FORMAT_INVALID,
  REASON.RETAIN_NOT_SUPPORTED,
  REASON.QOS_NOT_SUPPORTED,
])
/** The reason codes that blame a packet without saying which. */
const BAD_PACKET: ReadonlySet<unknown> = new Set([REASON.MALFORMED_PACKET, REASON.PROTOCOL_ERROR])
/** The reason codes that name no cause. All remaining codes describe the broker's state. */
const UNSPECIFIC: ReadonlySet<unknown> = new Set([
  null,
  REASON.SUCCESS,
  REASON.UNSPECIFIED_ERROR,
  REASON.IMPLEMENTATION_SPECIFIC_ERROR,
])

/** The strikes that reject a suspect: in general, with a trait, and with the trait of an earlier rejected message. */
const STRIKES = { plain: 3, trait: 2, repeatedTrait: 1 }
/** Attempts of a busy suspect for each witness, so that witnesses cannot use up a quota that the suspect waits for. */
const FAILURES_PER_WITNESS = 3
const EXTRA_STRIKES_MAX = 8
/** How long extra strikes are required after a suspect was delivered after all, which shows an unreliable link. */
const CAUTION_MS = 600_000
const CHECK_MS_MIN = 100
/**
 * Without a witness, a suspect is rejected after this time and this many failures. The time doubles until a message is
 * accepted, because the broker may be refusing all messages.
 */
const UNWITNESSED_MS = 600_000
const UNWITNESSED_FAILURES = 10
/** After two rejections for control characters, further such messages are rejected unsent for this long. */
const REFUSE_UNSENT_MS = 60_000
/** Maximum entries in each map. The runner holds at most 16,384 unacknowledged messages. */
const ENTRIES_MAX = 32_768
const TOPICS_MAX = 256

/** What a broker may dislike about a message. MQTT 5.0 section 1.5.4 lets it refuse control characters. */
export type Trait =
  | 'control characters in its topic'
  | 'control characters in its properties'
  | 'a topic of many levels'
  | 'a topic that starts with $'

/** A message as it is sent to the remote broker. */
export interface Outgoing {
  id: string
  topic: string
  bytes: number
  traits: readonly Trait[]
}

export interface Failure {
  message: string
  /** The remote broker's reason code, or null if it gave none. */
  reasonCode: unknown
  isTimeout: boolean
  /** True if the broker answered with a PUBACK, and kept the connection open. */
  isAcknowledged: boolean
  /** The time from sending the message to the failure. */
  elapsedMs: number
}

interface Suspect {
  readonly id: string
  sinceMs: number
  failures: number
  strikes: number
  /** How long the link must answer pings before the next attempt, or null for an attempt without a check. */
  checkMs: number | null
  isWitnessed: boolean
  /** True if the broker blames its own state for the failures. */
  isBusy: boolean
  readonly failedWitnesses: Set<string>
}

export class RetryState {
  /** The send results that are already known, by message id. A retry skips these messages. */
  readonly #results = new Map<string, SendResult>()
  /** The rejected suspects. They outlast their batch, because `resendRetained` offers a message at every connect. */
  readonly #rejected = new Map<string, SendResult>()
  readonly #attemptsMax: number | null
  readonly #acceptedTraits = new Set<Trait>()
  readonly #refusedTraits = new Map<Trait, { count: number; atMs: number }>()
  readonly #refusedTopics = new Set<string>()
  #acceptedBytesMax = 0
  #refusedBytesMin = Infinity
  #suspect: Suspect | null = null
  #lastFailedId = ''
  readonly #busyGraceMs: number
  /** The message for which the broker last blamed its own state, and when it first did. */
  #busy: { id: string; sinceMs: number } | null = null
  /** How many more messages are sent one at a time. */
  #aloneLeft = 0
  #caution = { strikes: 0, untilMs: 0 }
  #unwitnessedMs = UNWITNESSED_MS

  /**
   * @param attemptsMax if not null, a suspect is rejected after this many failures, without any check of the link
   * @param busyGraceMs how long a message is only retried while the broker blames its own state
   */
  constructor(attemptsMax: number | null, busyGraceMs: number) {
    this.#busyGraceMs = busyGraceMs
    this.#attemptsMax = attemptsMax
  }

  get hasSuspect(): boolean {
    return this.#suspect !== null
  }

  get hasBusySuspect(): boolean {
    return this.#suspect?.isBusy === true
  }

  get needsWitness(): boolean {
    return this.#suspect?.isWitnessed === false
  }

  resultOf(id: string): SendResult | undefined {
    if (this.#results.size + this.#rejected.size === 0) return undefined
    return this.#results.has(id) ? this.#results.get(id) : this.#rejected.get(id)
  }

  record(id: string, result: SendResult): void {
    this.#results.set(id, result)
    evictOldest(this.#results, ENTRIES_MAX)
  }

  /** Called for each message of a batch that has its results. */
  finished({ id, message, isResent }: OutboundMessage, result: SendResult): void {
    const wasKnown = this.#results.size > 0 && this.#results.delete(id)
    // The messages ahead of the suspect have known results. Any other result shows that it is gone, as by expiry.
    if (!wasKnown || this.#suspect?.id === id) this.#suspect = null
    if (this.#busy?.id === id) this.#busy = null
    // A refused message that the runner offers again must reach the broker, which may accept it by then.
    if (result !== null && result !== 'deferred' && result.isRefusal && !isResent) this.#rejected.delete(id)
    if (result !== null) return
    this.#acceptedBytesMax = Math.max(this.#acceptedBytesMax, message.payload.length)
    this.#unwitnessedMs = UNWITNESSED_MS
  }

  /** Returns the rejection of a message that need not be offered, because the broker has just refused its like. */
  refusalOf({ traits }: Outgoing, nowMs: number): SendResult | undefined {
    for (const trait of traits) {
      const refused = this.#refusedTraits.get(trait)
      if (refused === undefined || refused.count < 2 || nowMs - refused.atMs > REFUSE_UNSENT_MS) continue
      if (trait.startsWith('control')) return { rejected: `The remote broker refuses a message with ${trait}` }
    }
    return undefined
  }

  mustSendAlone(message: Outgoing): boolean {
    return this.#aloneLeft > 0 || this.#suspect?.id === message.id || !this.isPlain(message)
  }

  /** Whether nothing about a message suggests that the broker will refuse it. */
  isPlain(message: Outgoing): boolean {
    return this.#newTraitOf(message) === undefined && !this.#resemblesRejected(message)
  }

  /** Returns the check that the link must pass before a message is sent alone, or null if there is none. */
  checkFor(message: Outgoing): { pingMs: number; excludedWitnesses: ReadonlySet<string> | null } | null {
    if (this.#attemptsMax !== null) return null
    const suspect = this.#suspect?.id === message.id ? this.#suspect : null
    if (suspect === null)
      return this.#resemblesRejected(message) ? { pingMs: CHECK_MS_MIN, excludedWitnesses: null } : null
    if (suspect.checkMs === null) return null
    const { isWitnessed, isBusy, failedWitnesses, checkMs } = suspect
    const skipsWitness = !isBusy && (!this.isPlain(message) || (isWitnessed && failedWitnesses.size > 0))
    return { pingMs: checkMs, excludedWitnesses: skipsWitness ? null : failedWitnesses }
  }

  pingFailed(nowMs: number): void {
    if (this.#suspect !== null) Object.assign(this.#suspect, { strikes: 0, checkMs: null, sinceMs: nowMs })
  }

  witnessFailed(id: string): void {
    if (this.#suspect === null) return
    this.#suspect.checkMs = null
    if (this.#suspect.isBusy) this.#suspect.strikes = 0
    if (this.#suspect.failedWitnesses.size < ENTRIES_MAX) this.#suspect.failedWitnesses.add(id)
  }

  /** Called when no witness is left. Those that failed while the broker was busy may be accepted by now. */
  witnessesExhausted(): void {
    if (this.#suspect?.isBusy) this.#suspect.failedWitnesses.clear()
  }

  witnessAccepted(): void {
    if (this.#suspect?.isBusy) this.#suspect.strikes++
    if (this.#suspect === null || this.#suspect.isBusy || this.#suspect.isWitnessed) return
    // Earlier strikes may date from a time when the broker refused every message.
    this.#suspect.strikes = 0
    this.#suspect.isWitnessed = true
  }

  /** Called when the broker has accepted a message that was sent alone. */
  acceptedAlone({ id, topic, bytes, traits }: Outgoing, nowMs: number): void {
    this.#aloneLeft = Math.max(0, this.#aloneLeft - 1)
    for (const trait of traits) {
      this.#acceptedTraits.add(trait)
      this.#refusedTraits.delete(trait)
    }
    this.#refusedTopics.delete(topic)
    if (bytes >= this.#refusedBytesMin) this.#refusedBytesMin = Infinity
    if (this.#suspect?.id !== id) return
    const strikes = Math.min(EXTRA_STRIKES_MAX, this.#cautionAt(nowMs) + this.#suspect.failures)
    this.#caution = { strikes, untilMs: nowMs + CAUTION_MS }
    this.#suspect = null
  }

  /** Called when a connection has failed with `inFlight` unacknowledged messages, of which `id` is the oldest. */
  failedTogether(id: string, inFlight: number, { reasonCode, isTimeout }: Failure, nowMs: number): void {
    const isRepeated = this.#lastFailedId === id
    this.#lastFailedId = id
    if (PERMANENT.has(reasonCode) || BAD_PACKET.has(reasonCode) || this.#attemptsMax !== null)
      this.#aloneLeft = inFlight
    else if (UNSPECIFIC.has(reasonCode)) this.#aloneLeft = isTimeout ? 1 : isRepeated ? inFlight : 0
    else if (this.#isBusyTooLong(id, nowMs)) this.#aloneLeft = inFlight
  }

  /** Called when a failure can only concern this message or the link. `wasChecked`: the link passed a check before. */
  failedAlone(message: Outgoing, failure: Failure, wasChecked: boolean, nowMs: number): void {
    const { reasonCode, isTimeout, elapsedMs } = failure
    if (PERMANENT.has(reasonCode)) return this.#reject(message.id, failure.message, true)
    if (this.#suspect?.id === message.id && this.#suspect.isBusy) return this.#failedBusy(this.#suspect, failure)
    if (this.#attemptsMax === null && !UNSPECIFIC.has(reasonCode) && !BAD_PACKET.has(reasonCode)) {
      const isSuspect = this.#isBusyTooLong(message.id, nowMs)
      this.#suspect = isSuspect ? { ...newSuspect(message.id, nowMs), isBusy: true } : null
      return
    }
    if (this.#suspect?.id !== message.id) this.#suspect = newSuspect(message.id, nowMs)
    const suspect = this.#suspect
    suspect.failures++
    if (this.#attemptsMax !== null) {
      if (suspect.failures >= this.#attemptsMax) this.#reject(message.id, failure.message)
      return
    }
    if (failure.isAcknowledged && suspect.failures === 1 && !wasChecked) return
    if (wasChecked) suspect.strikes++
    // The check grows with each strike, so that a link that breaks after a fixed time cannot keep passing it.
    suspect.checkMs = Math.min(suspect.strikes + 1, 4) * Math.max(CHECK_MS_MIN, isTimeout ? 0 : 2 * elapsedMs)
    if (suspect.strikes >= this.#strikesNeeded(message, suspect, reasonCode) + this.#cautionAt(nowMs)) {
      this.#learnFrom(message, nowMs)
    } else if (suspect.failures >= UNWITNESSED_FAILURES && nowMs - suspect.sinceMs >= this.#unwitnessedMs) {
      this.#unwitnessedMs *= 2
    } else return
    const trait = this.#newTraitOf(message)
    const cause = trait === undefined ? '' : `, which has ${trait}`
    this.#reject(
      message.id,
      `The remote broker is reachable, but does not accept this message${cause}. ${failure.message}`,
    )
  }

  /** Records that the broker has blamed its own state for a message, and returns whether the grace period is over. */
  #isBusyTooLong(id: string, nowMs: number): boolean {
    if (this.#busy?.id !== id) this.#busy = { id, sinceMs: nowMs }
    return nowMs - this.#busy.sinceMs >= this.#busyGraceMs
  }

  #failedBusy(suspect: Suspect, failure: Failure): void {
    const isWitnessDue = ++suspect.failures % FAILURES_PER_WITNESS === 0
    suspect.checkMs = isWitnessDue ? CHECK_MS_MIN : null
    if (isWitnessDue && suspect.strikes >= STRIKES.plain) {
      this.#reject(suspect.id, `The message keeps failing while the remote broker accepts others. ${failure.message}`)
    }
  }

  #strikesNeeded(message: Outgoing, { isWitnessed, failedWitnesses }: Suspect, reasonCode: unknown): number {
    if (this.#resemblesRejected(message)) return STRIKES.repeatedTrait
    if (this.#newTraitOf(message) !== undefined || BAD_PACKET.has(reasonCode)) return STRIKES.trait
    return isWitnessed ? STRIKES.plain + Math.min(failedWitnesses.size, STRIKES.plain) : Infinity
  }

  #newTraitOf({ traits }: Outgoing): Trait | undefined {
    return traits.length === 0 ? undefined : traits.find((trait) => !this.#acceptedTraits.has(trait))
  }

  #resemblesRejected({ topic, bytes, traits }: Outgoing): boolean {
    if (bytes >= this.#refusedBytesMin || (this.#refusedTopics.size > 0 && this.#refusedTopics.has(topic))) return true
    return traits.length > 0 && traits.some((trait) => this.#refusedTraits.has(trait))
  }

  /** Records what may have been wrong with a rejected message, so that a stream of similar ones costs less time. */
  #learnFrom(message: Outgoing, nowMs: number): void {
    const trait = this.#newTraitOf(message)
    if (trait !== undefined) {
      this.#refusedTraits.set(trait, { count: (this.#refusedTraits.get(trait)?.count ?? 0) + 1, atMs: nowMs })
    } else if (message.bytes > 2 * this.#acceptedBytesMax + 256) {
      this.#refusedBytesMin = Math.min(this.#refusedBytesMin, message.bytes)
    } else {
      if (this.#refusedTopics.size >= TOPICS_MAX) this.#refusedTopics.clear()
      this.#refusedTopics.add(message.topic)
    }
  }

  #cautionAt(nowMs: number): number {
    return nowMs < this.#caution.untilMs ? this.#caution.strikes : 0
  }

  #reject(id: string, reason: string, isRefusal = false): void {
    this.#rejected.set(id, { rejected: reason, ...(isRefusal && { isRefusal }) })
    evictOldest(this.#rejected, ENTRIES_MAX)
    this.#suspect = null
    this.#aloneLeft = 0
  }
}

function newSuspect(id: string, nowMs: number): Suspect {
  return {
    id,
    sinceMs: nowMs,
    failures: 0,
    strikes: 0,
    checkMs: null,
    isWitnessed: false,
    isBusy: false,
    failedWitnesses: new Set(),
  }
}
