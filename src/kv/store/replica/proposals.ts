import { Fifo } from '../../../base/collections/fifo.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { BatchCallback, CommandBatch } from '../../client/transport.ts'
import type { Entry } from '../../range/entry.ts'
import type { ErasedRange, ErasedResult } from '../erased-types.ts'
import type { StoreLimits } from '../limits.ts'
import type { RaftGroup } from './raft-group.ts'

interface ProposedBatch {
  batch: CommandBatch<unknown>
  answer: BatchCallback<unknown>
  /** Whether the caller wants an early acknowledgement, sent when a quorum has received the Raft entry in memory. */
  early: boolean
}

/** An entry proposed by this replica, with the callbacks that wait for it. */
export type Proposal =
  | { type: 'commands'; entry: Entry<unknown>; taken: readonly ProposedBatch[]; early: boolean }
  | { type: 'admin'; entry: Entry<unknown>; answer: (error: Error | null) => void }

type Queued = { type: 'commands'; batch: CommandBatch<unknown>; answer: BatchCallback<unknown> } | AdminOperation

/** A step of a range split or merge that waits in the proposal queue. */
interface AdminOperation {
  type: 'admin'
  /** Builds the Raft log entry for this step of a range split or merge. Throws if the step cannot be proposed now. */
  make: (nowMs: number) => Entry<unknown>
  answer: (error: Error | null) => void
}

/**
 * A batch of commands for one Raft log entry counts as full at this many commands or `FULL_BYTES` bytes. A larger batch
 * would hardly be more efficient.
 */
const FULL_COMMANDS = 256
const FULL_BYTES = 256 * 1024

/**
 * The proposal queue of one range. It batches commands into log entries, and counts each command against the range's
 * limits until the command completes.
 */
export class Proposals {
  readonly #range: ErasedRange
  readonly #limits: StoreLimits
  readonly #group: RaftGroup
  readonly #queue = new Fifo<Queued>()
  #commands = 0
  #bytes = 0
  /**
   * The number and size of the commands that wait to be proposed to Raft. `early` counts the batches to acknowledge as
   * soon as a quorum has received them, before they are on disk.
   */
  #waiting = { commands: 0, bytes: 0, early: 0 }
  /**
   * The earliest timestamp allowed for the next Raft log entry, in ms since 1970. The entry may carry timer commands,
   * such as a session expiry. With an earlier timestamp, the state machine would treat those as not yet due.
   */
  #dueMs = Number.NEGATIVE_INFINITY
  /** The timestamp of the last entry whose commands were answered. Later entries have no earlier one. */
  #answeredMs = 0

  constructor(range: ErasedRange, limits: StoreLimits, group: RaftGroup) {
    this.#range = range
    this.#limits = limits
    this.#group = group
  }

  get queued(): number {
    return this.#queue.length
  }

  /** Whether enough commands are queued to fill a log entry. */
  get batchFull(): boolean {
    return this.#waiting.commands >= FULL_COMMANDS || this.#waiting.bytes >= FULL_BYTES
  }

  /**
   * Whether a queued batch of commands asks to be acknowledged early, as soon as a quorum has received it in memory.
   */
  get wantsEarlyAck(): boolean {
    return this.#waiting.early > 0
  }

  /** The number and total bytes of the commands that are queued for proposal to Raft or in flight. */
  get load(): { commands: number; bytes: number } {
    return { commands: this.#commands, bytes: this.#bytes }
  }

  /** Returns the earliest timestamp that a pending or future command can get from this leader. */
  closedMs(nowMs: number): number {
    return this.#commands > 0 ? this.#answeredMs : Math.max(this.#answeredMs, Math.floor(nowMs))
  }

  /** Queues a batch of commands for proposal to Raft. Returns an error if the batch is rejected, and otherwise null. */
  push(batch: CommandBatch<unknown>, answer: BatchCallback<unknown>): BrokerError | null {
    const error = this.#range.check(batch.epochVersion, batch.keys)
    if (error !== null) return error
    const { commandsMax, bytesMax } = this.#limits
    const bytes = this.#bytes + batch.bytes
    if (this.#commands > 0 && (this.#commands + batch.run.count > commandsMax || bytes > bytesMax)) {
      const message = `Range "${batch.range}" is overloaded: ${this.#commands} commands (${this.#bytes} bytes) are pending`
      return new BrokerError('OVERLOADED', message)
    }
    this.#push(batch, answer)
    return null
  }

  /**
   * Queues commands that a timer has triggered, such as session expiries. The queue's size limits do not apply to them.
   * `nowMs` is recorded, so that the commands still count as due if the clock is then set back.
   */
  pushScheduled(batch: CommandBatch<unknown>, answer: BatchCallback<unknown>, nowMs: number): void {
    this.#dueMs = Math.max(this.#dueMs, nowMs)
    this.#push(batch, answer)
  }

  pushAdmin(make: (nowMs: number) => Entry<unknown>, answer: (error: Error | null) => void): void {
    this.#queue.push({ type: 'admin', make, answer })
  }

  /**
   * Builds the next log entry from the proposal queue. Returns null if the queue is empty.
   * @param countMax the commands that can be applied in time. The entry may have a full batch in any case.
   */
  next(nowMs: number, countMax = Number.POSITIVE_INFINITY): Proposal | null {
    while (this.#queue.length > 0) {
      const proposal =
        this.#queue.peek()!.type === 'admin'
          ? this.#nextAdminEntry(nowMs)
          : this.#nextCommands(nowMs, Math.max(FULL_COMMANDS, countMax))
      if (proposal !== null) return proposal
    }
    return null
  }

  /**
   * Responds to the callers of a Raft proposal that has been applied. If other nodes hold read leases, the response
   * waits until none of them can still read the old data.
   */
  answer(proposal: Proposal, outcome: ErasedResult): void {
    const { watcher } = this.#group
    if (watcher?.answers === undefined || proposal.type === 'admin') return this.#answer(proposal, outcome)
    watcher.answers(outcome.index, {
      release: () => this.#answer(proposal, outcome),
      reject: (error) => this.fail(proposal, error),
    })
  }

  fail(proposal: Proposal, error: BrokerError): void {
    if (proposal.type === 'admin') return proposal.answer(error)
    for (const { batch, answer } of proposal.taken) {
      this.#release(batch)
      answer(error, [])
    }
  }

  failQueued(error: BrokerError): void {
    for (let queued = this.#queue.shift(); queued !== undefined; queued = this.#queue.shift()) {
      if (queued.type === 'commands') this.#release(queued.batch)
      queued.answer(error, [])
    }
    this.#waiting = { commands: 0, bytes: 0, early: 0 }
    this.#dueMs = Number.NEGATIVE_INFINITY
  }

  /**
   * Fails all queued Raft proposals because the replica is closing. Also notifies the range's lease manager, if it has
   * one.
   */
  close(error: BrokerError): void {
    this.failQueued(error)
    this.#group.watcher?.closed()
  }

  #answer(proposal: Proposal, outcome: ErasedResult): void {
    if (proposal.type === 'admin') return proposal.answer(outcome.error)
    this.#answeredMs = outcome.nowMs
    proposal.taken.forEach(({ batch, answer }, i) => {
      this.#release(batch)
      const { error, responses } = outcome.runs[i]!
      answer(error, responses)
    })
  }

  #push(batch: CommandBatch<unknown>, answer: BatchCallback<unknown>): void {
    this.#commands += batch.run.count
    this.#bytes += batch.bytes
    this.#countWaiting(batch, 1)
    this.#queue.push({ type: 'commands', batch, answer })
  }

  #countWaiting({ run, bytes, early }: CommandBatch<unknown>, sign: 1 | -1): void {
    this.#waiting.commands += sign * run.count
    this.#waiting.bytes += sign * bytes
    if (early) this.#waiting.early += sign
  }

  #nextAdminEntry(nowMs: number): Proposal | null {
    const queued = this.#queue.shift()
    if (queued?.type !== 'admin') return null
    try {
      return { type: 'admin', entry: queued.make(nowMs), answer: queued.answer }
    } catch (error) {
      queued.answer(error as Error)
      return null
    }
  }

  #nextCommands(nowMs: number, countMax: number): Proposal | null {
    const taken: ProposedBatch[] = []
    let count = 0
    let bytes = 0
    for (let head = this.#queue.peek(); head?.type === 'commands'; head = this.#queue.peek()) {
      const { batch, answer } = head
      const { entryCommandsMax, entryBytesMax } = this.#limits
      const full = count + batch.run.count > Math.min(countMax, entryCommandsMax) || bytes + batch.bytes > entryBytesMax
      if (full && count > 0) break
      this.#queue.shift()
      this.#countWaiting(batch, -1)
      // Check the batch of commands again before proposing it: the range may have been split, merged or halted while
      // the batch was queued.
      const error = this.#range.check(batch.epochVersion, batch.keys)
      if (error !== null) {
        this.#release(batch)
        answer(error, [])
        continue
      }
      taken.push({ batch, answer, early: batch.early })
      count += batch.run.count
      bytes += batch.bytes
    }
    if (taken.length === 0) return null
    const runs = taken.map(({ batch }) => batch.run)
    const entry = this.#range.propose(runs, commandsOf(taken), Math.max(nowMs, this.#dueMs))
    if (this.#queue.length === 0) this.#dueMs = Number.NEGATIVE_INFINITY
    return { type: 'commands', entry, taken, early: taken.some(({ early }) => early) }
  }

  #release(batch: CommandBatch<unknown>): void {
    this.#commands -= batch.run.count
    this.#bytes -= batch.bytes
  }
}

/** Returns the commands of all these batches as one list. It uses loops because `flatMap` costs 0.15 us per command. */
function commandsOf(taken: readonly ProposedBatch[]): readonly unknown[] {
  if (taken.length === 1) return taken[0]!.batch.commands
  const commands: unknown[] = []
  for (const { batch } of taken) for (const command of batch.commands) commands.push(command)
  return commands
}
