import { assert } from '../../base/assert.ts'
import type { LOST } from '../range/client-sessions.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import type { Run } from '../range/entry.ts'
import type { Done, Received } from './client.ts'

/** A command that the range client has accepted and whose response it has not yet delivered to the caller. */
export interface Call<Command, Response> {
  readonly key: Uint8Array
  readonly command: Command
  readonly done: Done<Response>
  /** The caller's id for the command; see {@link Done}. */
  readonly tag: number
  readonly bytes: number
  /** The command's deadline in monotonic time, rounded to whole ms so that V8 stores it without a heap allocation. */
  readonly deadlineMs: number
  number: number
  /**
   * Called once a quorum has the command in memory, possibly before it is on disk. Null if the caller did not ask for
   * this early acknowledgement, or has already received it.
   */
  received: Received | null
  /** Whether the command's response has arrived. The response is delivered only after those of all earlier commands. */
  answered: boolean
  response: Response | typeof LOST | null
}

/** A batch of commands that is ready to send. */
export interface OutgoingBatch<Command> {
  run: Run
  keys: Uint8Array[]
  commands: Command[]
  bytes: number
  /** Whether any of the commands wants an early acknowledgement. */
  early: boolean
}

export interface ProposalStreamLimits {
  /** Maximum unacknowledged bytes before sending pauses. A single batch is sent whatever its size. */
  windowBytesMax: number
  batchCommandsMax: number
  batchBytesMax: number
}

/**
 * A client's stream of commands to one range: the pending calls, in sequence number order.
 *
 * `sent` of them have been sent in the current attempt, up to the window size; more would only queue elsewhere and
 * enlarge each retry. After an error or timeout, a new attempt starts from the first pending call (go-back-N), and the
 * range drops duplicates by number. This class only keeps state; the client decides when to send.
 *
 * Calls that a split or merge moves to another range keep their stream id and numbers, in a fork that accepts no new
 * calls. A sequence number therefore always identifies the same call.
 */
export class ProposalStream<Command, Response> {
  descriptor: RangeDescriptor
  stream: string
  /** The number of the current attempt to send the pending commands. Errors from earlier attempts are ignored. */
  attempt = 0
  /** The number of send attempts that have failed in a row. */
  failures = 0
  lastError: Error | null = null
  /** Whether a retry is waiting for its backoff timer. */
  waiting = false
  /**
   * Whether the stream waited for a backoff before its current send attempt. If it did, it need not wait again when the
   * response redirects it to another leader.
   */
  waited = false
  /** Whether the stream is already queued for the client's next flush. */
  dirty = false
  /**
   * The monotonic time in ms at which the stream last made progress: it received a response or started a send attempt.
   */
  progressMs = 0
  /**
   * The monotonic time in ms since which the stream has waited for a response: that of the last response, or of the
   * first command after an idle period.
   */
  answeredMs = 0
  /** The monotonic time in ms of the last response from the range; 0 if there was none. */
  servedMs = 0
  bytes = 0
  /**
   * Number of commands that were rejected because the stream was full, and whose callers have not been notified yet.
   */
  refusals = 0
  /**
   * The stream's position in the sending order after a split or merge. A normal stream, which accepts new commands, has
   * 0. A stream that only holds commands moved from another range has a positive value, and those with lower values are
   * sent first.
   */
  age = 0
  closed = false
  /**
   * All streams that share this stream's id because a split or merge moved some of its commands, including this one.
   * Null if there are no others.
   */
  #forks: Set<ProposalStream<Command, Response>> | null = null
  #next = 1
  #answered = 0
  /** Slots before `#head` are set to null, so that completed calls can be garbage collected. */
  #calls: (Call<Command, Response> | null)[] = []
  #head = 0
  #sent = 0
  #sentBytes = 0

  constructor(descriptor: RangeDescriptor, stream: string) {
    this.descriptor = descriptor
    this.stream = stream
  }

  /**
   * Creates a stream with the same id for pending commands that now belong to another range. The new stream inherits
   * the last acknowledged sequence number.
   */
  fork(descriptor: RangeDescriptor, age: number): ProposalStream<Command, Response> {
    const fork = new ProposalStream<Command, Response>(descriptor, this.stream)
    fork.#answered = this.#answered
    fork.age = age
    this.#forks ??= new Set([this])
    this.#forks.add(fork)
    fork.#forks = this.#forks
    return fork
  }

  /** Closes a stream that has no calls left. */
  close(): void {
    this.closed = true
    this.#detachFromForks()
  }

  get length(): number {
    return this.#calls.length - this.#head
  }

  get unsent(): number {
    return this.length - this.#sent
  }

  /** The sequence number of the last call whose response was delivered, and which is therefore known to be applied. */
  get answered(): number {
    return this.#answered
  }

  get sent(): number {
    return this.#sent
  }

  /** The total bytes of the commands sent since the last retry. */
  get sentBytes(): number {
    return this.#sentBytes
  }

  push(call: Call<Command, Response>): void {
    call.number = this.#next++
    this.adopt(call)
  }

  /**
   * Adds a pending command that already has a sequence number. That number must be higher than all others in this
   * stream.
   */
  adopt(call: Call<Command, Response>): void {
    const last = this.#calls[this.#calls.length - 1] ?? null
    assert(last === null || last.number < call.number, 'The sequence numbers of a stream must increase')
    this.#calls.push(call)
    this.bytes += call.bytes
    if (call.number >= this.#next) this.#next = call.number + 1
  }

  /** Returns the next batch of consecutively numbered calls, or null if all are sent or the window is full. */
  nextBatch(limits: ProposalStreamLimits): OutgoingBatch<Command> | null {
    const calls = this.#calls
    let at = this.#head + this.#sent
    for (; at < calls.length && calls[at]!.answered; at++) this.#sentBytes += calls[at]!.bytes
    this.#sent = at - this.#head
    if (at === calls.length || this.#sentBytes >= limits.windowBytesMax) return null
    const first = calls[at]!.number
    const previous = at === this.#head ? this.#answered : calls[at - 1]!.number
    const batch: OutgoingBatch<Command> = {
      run: { stream: this.stream, previous, first, count: 0, answered: this.#answered },
      keys: [],
      commands: [],
      bytes: 0,
      early: false,
    }
    for (; at < calls.length && batch.commands.length < limits.batchCommandsMax; at++) {
      const call = calls[at]!
      if (call.number !== first + batch.commands.length || call.answered) break
      if (batch.bytes > 0 && batch.bytes + call.bytes > limits.batchBytesMax) break
      batch.keys.push(call.key)
      batch.commands.push(call.command)
      batch.bytes += call.bytes
      if (call.received !== null) batch.early = true
    }
    batch.run.count = batch.commands.length
    if (this.#forks !== null) this.#markPendingElsewhere(batch.run, this.#forks)
    this.#sent = at - this.#head
    this.#sentBytes += batch.bytes
    return batch
  }

  /** Starts a new send attempt, which resends everything from the first pending command. */
  rewind(): void {
    this.attempt++
    this.#sent = 0
    this.#sentBytes = 0
  }

  /** Switches to a new stream id and renumbers the calls from 1, because the range has evicted the old stream. */
  renew(stream: string): void {
    this.#detachFromForks()
    this.stream = stream
    this.#answered = 0
    this.#next = 1
    for (let at = this.#head; at < this.#calls.length; at++) this.#calls[at]!.number = this.#next++
    this.rewind()
  }

  /** Records the responses to a batch of commands, ignoring commands that have since moved to another stream. */
  answer(run: Run, responses: readonly (Response | typeof LOST)[]): void {
    const calls = this.#calls
    const end = run.first + run.count
    for (let at = this.#indexOf(run.first); at < calls.length; at++) {
      const call = calls[at]!
      if (call.number >= end) return
      if (call.answered) continue
      call.answered = true
      call.response = responses[call.number - run.first]!
    }
  }

  /**
   * Calls `notify` for each command of the batch that asked to be acknowledged as soon as a quorum has it in memory.
   */
  receive(run: Run, notify: (call: Call<Command, Response>) => void): void {
    const calls = this.#calls
    const end = run.first + run.count
    for (let at = this.#indexOf(run.first); at < calls.length; at++) {
      const call = calls[at]!
      if (call.number >= end) return
      if (call.received !== null) notify(call)
    }
  }

  /** Removes and returns the oldest pending command if its response has arrived, and otherwise returns null. */
  shiftAnswered(): Call<Command, Response> | null {
    const call = this.#calls[this.#head] ?? null
    if (call === null || !call.answered) return null
    this.#calls[this.#head++] = null
    if (this.#sent > 0) {
      this.#sent--
      this.#sentBytes -= call.bytes
    }
    this.bytes -= call.bytes
    this.#answered = call.number
    if (this.#head === this.#calls.length) {
      this.#calls = []
      this.#head = 0
    } else if (this.#head > 1024 && this.#head * 2 > this.#calls.length) {
      this.#calls.splice(0, this.#head)
      this.#head = 0
    }
    return call
  }

  /** Removes and returns the calls that match the predicate. */
  extract(leaves: (call: Call<Command, Response>) => boolean): Call<Command, Response>[] {
    const taken: Call<Command, Response>[] = []
    const kept: Call<Command, Response>[] = []
    let sent = this.#sent
    for (let at = this.#head; at < this.#calls.length; at++) {
      const call = this.#calls[at]!
      if (!leaves(call)) {
        kept.push(call)
        continue
      }
      taken.push(call)
      this.bytes -= call.bytes
      if (at >= this.#head + this.#sent) continue
      sent--
      this.#sentBytes -= call.bytes
    }
    if (taken.length === 0) return taken
    this.#calls = kept
    this.#head = 0
    this.#sent = sent
    return taken
  }

  /** Whether any call's deadline has passed. */
  overdue(nowMs: number): boolean {
    for (let at = this.#head; at < this.#calls.length; at++) {
      const call = this.#calls[at]!
      if (call.deadlineMs <= nowMs && !call.answered) return true
    }
    return false
  }

  /**
   * After a split, some of this stream's sequence numbers belong to commands that are pending on other ranges. This
   * lists them in the outgoing batch, so that the receiving range does not take the gaps for abandoned or acknowledged
   * commands.
   */
  #markPendingElsewhere(run: Run, family: ReadonlySet<ProposalStream<Command, Response>>): void {
    const apart: [number, number][] = []
    for (const other of family) {
      if (other === this || other.length === 0) continue
      run.answered = Math.min(run.answered, other.#calls[other.#head]!.number - 1)
      for (let at = other.#indexOf(run.previous + 1); at < other.#calls.length; at++) {
        const { number } = other.#calls[at]!
        if (number >= run.first) break
        apart.push([number, number])
      }
    }
    if (apart.length > 0) run.apart = apart.sort((a, b) => a[0] - b[0])
  }

  #detachFromForks(): void {
    const family = this.#forks
    this.#forks = null
    if (family === null) return
    family.delete(this)
    if (family.size === 1) for (const last of family) last.#forks = null
  }

  /** Returns the index of the first pending command whose sequence number is at least `number`. */
  #indexOf(number: number): number {
    const calls = this.#calls
    let low = this.#head
    if (low < calls.length && calls[low]!.number >= number) return low
    let high = calls.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (calls[middle]!.number < number) low = middle + 1
      else high = middle
    }
    return low
  }
}
