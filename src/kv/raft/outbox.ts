import type { ErrorCode } from '../../base/errors.ts'
import type { Accepted, Message, ReadGrant, Refused } from './contract.ts'

const NONE: readonly never[] = []

/** Collects the messages and request results for the next Ready, the batch of effects that Raft hands to its driver. */
export class Outbox {
  #messages: Message[] = []
  #afterPersist: Message[] = []
  #accepted: Accepted[] = []
  #refused: Refused[] = []
  #reads: ReadGrant[] = []

  /** Queues a message that does not depend on a disk write. */
  send(message: Message): void {
    this.#messages.push(message)
  }

  /** Queues a message that must wait for pending disk writes: a vote, a vote request or an append response. */
  sendAfterPersist(message: Message): void {
    this.#afterPersist.push(message)
  }

  accept(context: number, index: number, term: number): void {
    this.#accepted.push({ context, index, term })
  }

  refuse(context: number, code: ErrorCode, message: string): void {
    this.#refused.push({ context, code, message })
  }

  grant(context: number, index: number): void {
    this.#reads.push({ context, index })
  }

  take() {
    const taken = {
      messages: orNone(this.#messages),
      afterPersist: orNone(this.#afterPersist),
      accepted: orNone(this.#accepted),
      refused: orNone(this.#refused),
      reads: orNone(this.#reads),
    }
    if (taken.messages !== NONE) this.#messages = []
    if (taken.afterPersist !== NONE) this.#afterPersist = []
    if (taken.accepted !== NONE) this.#accepted = []
    if (taken.refused !== NONE) this.#refused = []
    if (taken.reads !== NONE) this.#reads = []
    return taken
  }
}

/** Substitutes a shared empty array, so that the output (Ready) of an idle Raft group allocates no array. */
function orNone<Item>(items: Item[]): readonly Item[] {
  return items.length === 0 ? NONE : items
}
