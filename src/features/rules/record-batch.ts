import { covers, type KnownValue, type LastValueResult, NO_VALUE } from '../../retain/index.ts'
import { type Claim, erasure, type Settlement } from './memory.ts'

/** The value that one message has for one rule. */
export interface Reading {
  value: string
  readonly traits: number
  readonly everyMs: number
  /** False if the rule has no output for the message, as when `when` is false. */
  readonly hasOutputs: boolean
}

/** The outcome of a message's outputs, as far as it is known. */
export interface Delivery {
  readonly error: Error | null
  /** False if a receiver may lack an output. */
  readonly isComplete: boolean
  /** True if a write that failed may still be applied. */
  readonly isPending: boolean
}

const UNKNOWN: KnownValue = { value: NO_VALUE, traits: 0, ageMs: 0 }

/**
 * The messages of one round that concern one record. They share a claim, and all but the first compare with their
 * predecessor. The caller adds all readings, runs the opening step, decides each reading in order, and runs the closing step.
 */
export class RecordBatch<Sent extends Delivery> {
  readonly deliveries: Sent[] = []
  /** The response to the opening step, or null if there was none in time. */
  outcome: LastValueResult['outcome'] | null = null
  /** The delivery in this batch that published the known value. */
  basis: Sent | null = null
  readonly #claim: Claim
  #hasOutputs = false
  #known = UNKNOWN

  constructor(id: string, first: Reading) {
    this.#claim = { op: 'claim', id, value: first.value, traits: 0, everyMs: Number.POSITIVE_INFINITY }
  }

  add({ value, traits, everyMs, hasOutputs }: Reading): void {
    const claim = this.#claim
    if (value !== claim.value) claim.value = NO_VALUE
    claim.traits |= traits
    claim.everyMs = Math.min(claim.everyMs, everyMs)
    this.#hasOutputs ||= hasOutputs
  }

  /** @param isTrusted false if this process has handled a message that the record may not reflect yet */
  opening(isTrusted: boolean): Claim | Settlement {
    if (!this.#hasOutputs) return erasure(this.#claim.value)
    return isTrusted ? this.#claim : { ...this.#claim, everyMs: 0 }
  }

  opened(outcome: LastValueResult['outcome'], known: KnownValue = UNKNOWN): void {
    this.outcome = outcome
    this.#known = known
  }

  covers(reading: Reading): boolean {
    return this.basis?.isComplete !== false && covers(this.#known, reading)
  }

  published({ value, traits }: Reading, delivery: Sent): void {
    this.#known = { value, traits, ageMs: 0 }
    this.basis = delivery
    this.deliveries.push(delivery)
  }

  passed({ value }: Reading): void {
    if (value !== this.#known.value) this.#known = UNKNOWN
  }

  /** Returns the step to run once all deliveries have ended, or null if the record is already right. */
  closing(): Settlement | null {
    if (this.outcome === 'done' && this.deliveries.length === 0) return null
    const { id, value } = this.#claim
    // An output that did not wait for its claim may have preceded that of an earlier claim.
    const isCertain = this.outcome === 'claimed' && this.basis?.isComplete === true
    const isPending = this.deliveries.some((delivery) => delivery.isPending)
    const { value: last, traits } = isCertain ? this.#known : UNKNOWN
    return { op: 'settle', id, value, last, traits, isPending }
  }
}
