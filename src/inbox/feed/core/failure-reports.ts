/**
 * Proposes a member's failures and successes, so that they follow the pause between dead letters
 * (`dead-letter-pause.ts`). Only the root partition stores that pause. A job's last attempt in another partition
 * therefore takes two steps: `begin-pause` in the root, and then `member-fail` with the root's decision.
 */

import type { MemberFailCommand } from '../../dead-letters/store/types.ts'
import type { CommandExtension } from '../../store/extensions.ts'
import type { Outbox, Proposal } from './effects.ts'
import type { Outcome } from './machine.ts'

/** The other partitions cannot see the pause, so a member reports their successes to the root at most this often. */
const SUCCESS_INTERVAL_MS = 1_000

export class FailureReports {
  /** True if the client has finished a job since the latest trim completed. */
  hasSucceeded = false
  readonly #outbox: Outbox<unknown>
  readonly #key: Uint8Array
  readonly #root: FailureReports
  /** The failures that wait for the root's decision, by their `begin-pause`. */
  readonly #waiting = new Map<Proposal, MemberFailCommand>()
  #departure: Proposal | null = null
  #successReportedMs = Number.NEGATIVE_INFINITY

  constructor(outbox: Outbox<unknown>, key: Uint8Array, parent: FailureReports | null) {
    this.#outbox = outbox
    this.#key = key
    this.#root = parent === null ? this : parent.#root
  }

  fail(command: MemberFailCommand, isLastAttempt: boolean): void {
    const outbox = this.#outbox
    if (command.reason === 'rejected') outbox.propose(command)
    else if (this.#root === this) outbox.propose(extended(command, { checksPause: true }))
    else if (!isLastAttempt) outbox.propose(extended(command, { isPaused: true }))
    else {
      const { ageMs } = command.deliveries.find(({ wasIsolated }) => wasIsolated)!
      const pause = outbox.propose({ type: 'begin-pause', key: this.#root.#key, extension: { ageMs } })
      this.#waiting.set(pause, command)
    }
  }

  /** Handles the outcome of a `begin-pause`. If it is unknown, the job stays queued. */
  decided(proposal: Proposal, { response }: Outcome): void {
    this.#outbox.propose(extended(this.#waiting.get(proposal)!, { isPaused: response !== 'done' }))
    this.#waiting.delete(proposal)
    if (this.#departure !== null) this.depart(this.#departure)
  }

  /** Proposes `member-close` behind the waiting failures, because the group ignores those of a member that has left. */
  depart(departure: Proposal): void {
    if (this.#waiting.size === 0) this.#outbox.push(departure)
    else this.#departure = departure
  }

  /** Ends the pause after a success. A trim alone does not show one, because it also deletes expired jobs. */
  trimmed(hasPause: boolean, nowMs: number): void {
    if (!this.hasSucceeded) return
    this.hasSucceeded = false
    const root = this.#root
    // A partition releases its own jobs that have stepped aside.
    if (hasPause && root !== this) this.#outbox.propose({ type: 'end-pause', key: this.#key })
    const isDue = root === this ? hasPause : nowMs - root.#successReportedMs >= SUCCESS_INTERVAL_MS
    if (!isDue) return
    root.#successReportedMs = nowMs
    this.#outbox.propose({ type: 'end-pause', key: root.#key })
  }
}

function extended(command: MemberFailCommand, fields: CommandExtension): MemberFailCommand {
  return { ...command, extension: { ...command.extension, ...fields, stepsAside: true } }
}
