import { BrokerError, isTemporary } from '../../base/errors.ts'
import { MessageOverQuota } from '../../domain/refusals.ts'
import type { HeldOutputs, Output } from '../../mqtt/index.ts'
import type { Delivery, Reading } from './record-batch.ts'

/** What one rule with `changed` made of a message. */
export interface Candidate extends Reading {
  readonly rule: string
  /** The keys of its records. The outputs are skipped only if all records cover them. */
  readonly keys: readonly string[]
  /** The key of the record whose value is part of this one's, or null. Without `keys`, that record is erased. */
  readonly family: string | null
  count(isPublished: boolean): void
}

/** The unfinished messages of one publisher on one topic. */
export interface Lane {
  unfinished: number
  readonly unrouted: Set<HeldMessage>
}

/** A message whose outputs wait for the memory of `changed`. */
export class HeldMessage implements Delivery {
  readonly number: number
  readonly held: HeldOutputs
  readonly candidates: readonly Candidate[]
  /** The reads that must end before the values of the candidates are known. */
  readonly reads: Promise<void>[] = []
  /** Everything that the acknowledgement waits for. Each resolves with its error, or with null. */
  readonly waits: Promise<Error | null>[] = []
  /** Resolves with {@link error} when the outputs have an outcome. Null until they are routed. */
  delivered: Promise<Error | null> | null = null
  error: Error | null = null
  isPending = false
  onRouted: (() => void) | null = null
  readonly #lane: Lane

  constructor(number: number, held: HeldOutputs, candidates: readonly Candidate[], lane: Lane) {
    this.number = number
    this.held = held
    this.candidates = candidates
    this.#lane = lane
    lane.unrouted.add(this)
  }

  get isComplete(): boolean {
    return this.error === null && this.held.isComplete
  }

  /** Fails a message that is not routed yet, so that it has no outputs. QoS 0 has no retry, so it goes on. */
  cancel(error: Error): void {
    if (this.held.input.qos === 0 || this.error !== null) return
    this.error = error
    this.held.finish(error)
  }

  /** Cancels the publisher's later messages on the topic, whose outputs would overtake those of this one's retry. */
  cancelLater(error: Error): void {
    if (this.held.input.qos === 0 || error instanceof MessageOverQuota) return
    if (!this.held.hasPublisher && !isTemporary(error)) return
    for (const later of this.#lane.unrouted) if (later.number > this.number) later.cancel(error)
  }

  route(isWanted: (output: Output) => boolean): void {
    this.#lane.unrouted.delete(this)
    this.delivered = new Promise((resolve) => {
      this.held.route(this.error === null ? isWanted : () => false, (error) => {
        if (error !== null) {
          this.error = error
          this.isPending = !(error instanceof BrokerError && ['QUOTA_EXCEEDED', 'OVERLOADED'].includes(error.code))
          this.held.finish(error)
          this.cancelLater(error)
        }
        resolve(this.error)
      })
    })
    this.waits.push(this.delivered)
    this.onRouted?.()
  }
}
