import { isTemporary } from '../base/errors.ts'
import type { InboxId, TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import { isOverQuota, MessageBarred, MessageRefused, RetainedOverQuota } from '../domain/refusals.ts'
import type { DelayedMessage } from './contract.ts'

/** The one publisher that inboxes record for all delayed messages. No client id can begin with U+0001. */
const PUBLISHER = '\u0001delayed' as InboxId
/** Routing waits for storage when a batch has this many copies for queues in flight. */
const COPIES_MAX = 1_024

export type DropReason = 'not-authorized' | 'banned' | 'quota' | 'rule-refused' | 'undeliverable'

/** The part of a node that authorizes and routes due messages. */
export interface DelayedOutlet {
  /** Returns null if the tenant's messages can be authorized and routed now, and otherwise a promise of that. */
  whenReady(tenant: TenantId): Promise<void> | null
  /** Whether the tenant has a rate quota that its due messages could have to wait for. */
  hasRates(tenant: TenantId): boolean
  /** Returns null if the tenant's rate quotas allow the message now, and otherwise a promise of that. */
  whenWithinRates(due: DelayedMessage): Promise<void> | null
  /** Returns why the sender may no longer publish the message, or null if it may. */
  refusal(due: DelayedMessage): 'not-authorized' | 'banned' | null
  /** Returns the number of queues that the message may be copied to. */
  copies(due: DelayedMessage): number
  /** Routes the messages in the order of the calls, and resolves when all copies are stored. */
  publish(
    tenant: TenantId,
    message: Message,
    dedup: { publisher: InboxId; number: number; floor: number; repeated: boolean; isTakenOver: boolean },
    user: string,
  ): Promise<unknown>
  /** Stores a message that cannot be published or retained as a dead letter. Resolves to false if the cluster cannot store any yet. */
  keep(due: DelayedMessage, message: Message, error: unknown): Promise<boolean>
  /** Reports the final outcome of a message that is no dead letter: null if it was published. */
  report(due: DelayedMessage, dropped: DropReason | null): void
}

/**
 * Publishes the messages of one batch in order, over as many attempts as it takes. Between attempts it keeps only
 * positions, so a tenant whose subscribers' ranges have no quorum holds no payloads in memory.
 */
export class BatchPublisher {
  readonly firstNumber: number
  /** True if a message had to wait for a rate quota. */
  wasThrottled = false
  readonly #outlet: DelayedOutlet
  readonly #isTakenOver: boolean
  /** The messages before this position were authorized and routed, so their next attempt is a repeat. */
  #routed = 0
  /** The positions of the messages that a barrier kept from all subscribers, which count as not routed. */
  readonly #barred = new Set<number>()
  /** The positions of the messages that were published or dropped. */
  readonly #settled = new Set<number>()

  /** @param isTakenOver true if an earlier leader has claimed the batch, and may have published a part of it */
  constructor(firstNumber: number, outlet: DelayedOutlet, isTakenOver = false) {
    this.#isTakenOver = isTakenOver
    this.firstNumber = firstNumber
    this.#outlet = outlet
  }

  /** Resolves when every message is published or dropped. Rejects with a temporary error if some must be retried. */
  async attempt(messages: readonly DelayedMessage[]): Promise<void> {
    const errors: unknown[] = []
    const inFlight: Promise<void>[] = []
    let copies = 0
    for (const [at, due] of messages.entries()) {
      if (this.#settled.has(at)) continue
      if (copies >= COPIES_MAX) {
        await Promise.all(inFlight.splice(0))
        copies = 0
      }
      const throttled = this.#outlet.whenWithinRates(due)
      if (throttled !== null) {
        this.wasThrottled = true
        await throttled.catch((error: unknown) => errors.push(error))
      }
      for (let wait = this.#outlet.whenReady(due.tenant); wait !== null && errors.length === 0;) {
        await wait.catch((error: unknown) => errors.push(error))
        wait = errors.length === 0 ? this.#outlet.whenReady(due.tenant) : null
      }
      // No message may overtake one that will be retried.
      if (errors.length > 0) break
      copies += this.#outlet.copies(due)
      inFlight.push(this.#publish(due, at, errors))
    }
    await Promise.all(inFlight)
    if (errors.length > 0) throw errors[0]
  }

  async #publish(due: DelayedMessage, at: number, errors: unknown[]): Promise<void> {
    const repeated = at < this.#routed && !this.#barred.delete(at)
    this.#routed = Math.max(this.#routed, at + 1)
    let dropped: DropReason | null = repeated ? null : this.#outlet.refusal(due)
    // The number is also the timestamp, so a retry cannot replace a retained message that was published meanwhile.
    const number = this.firstNumber + at
    const dedup = { publisher: PUBLISHER, number, floor: this.firstNumber, repeated, isTakenOver: this.#isTakenOver }
    const message = { ...due.message, timestamp: number }
    let isDeadLetter = false
    try {
      if (dropped === null) await this.#outlet.publish(due.tenant, message, dedup, due.sender?.user ?? '')
    } catch (error) {
      if (error instanceof MessageBarred && !repeated) this.#barred.add(at)
      if (isTemporary(error)) return void errors.push(error)
      dropped = error instanceof MessageRefused ? 'rule-refused' : isOverQuota(error) ? 'quota' : 'undeliverable'
      isDeadLetter = error instanceof MessageRefused && error.isDeadLetter
      try {
        // The retained store is the one receiver that has a quota by default.
        if (dropped === 'undeliverable' || error instanceof RetainedOverQuota)
          isDeadLetter = await this.#outlet.keep(due, message, error)
      } catch (failure) {
        return void errors.push(failure)
      }
    }
    this.#settled.add(at)
    if (!isDeadLetter) this.#outlet.report(due, dropped)
  }
}
