import { assert } from '../../../base/assert.ts'
import type { LOST } from '../../range/client-sessions.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { Run } from '../../range/entry.ts'
import type { Done, Received } from '../client.ts'
import { TenantShares } from '../tenant-shares.ts'

/** A command submitted to a range whose caller is still waiting for the response. */
export interface Call<Command, Response> {
  readonly key: Uint8Array
  readonly command: Command
  readonly done: Done<Response>
  /** An id that the caller chose for the command. It is passed back to the {@link Done} callback. */
  readonly tag: number
  /** What it takes while it waits. */
  readonly bytes: number
  /** What it counts in a batch and in flight. That is more than `bytes` if applying it writes much more than it carries. */
  readonly weight: number
  /** The command's deadline in monotonic time, rounded to whole ms so that V8 stores it without a heap allocation. */
  readonly deadlineMs: number
  /** Null if the command's timeout also fails the other commands: see `MutateOptions.independent`. */
  readonly independent: { readonly signal?: AbortSignal | undefined } | null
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

/** A batch of commands that is ready to be sent to a range's leader. */
export interface OutgoingBatch<Command> {
  run: Run
  keys: Uint8Array[]
  commands: Command[]
  bytes: number
  /**
   * Whether the caller of any command in the batch wants an early acknowledgement. That is sent once a Raft quorum has
   * the command in memory, without waiting for the disk.
   */
  early: boolean
}

export interface ProposalStreamLimits {
  /** Maximum number of commands, and of bytes, in one batch sent to a range. Default 4,096 and 1 MiB. */
  batchCommandsMax: number
  batchBytesMax: number
  /**
   * Maximum bytes of commands that are sent to one range and not yet acknowledged. A single batch may exceed it.
   * Default 2 MiB.
   */
  windowBytesMax: number
}

/**
 * The queue of commands that this node has submitted to one range and that still await a response. The caller decides
 * when to send.
 * After an error or timeout, all pending commands are resent in order (go-back-N). The range drops duplicates by stream
 * id and sequence number. The amount in flight is limited, because more would only queue elsewhere and make each retry
 * larger.
 * `ProposalOrder` moves commands between queues after a split or merge.
 */
export class ProposalStream<Command, Response> {
  descriptor: RangeDescriptor
  stream: string
  /** True for a fork, which is closed once its commands are finished and fenced. */
  readonly isDraining: boolean
  /**
   * Counts the attempts to send the pending commands to the range. An error that arrives late, from an earlier attempt,
   * is recognized by this number and ignored.
   */
  attempt = 0
  /** The number of consecutive failed attempts to send the pending commands to the range. */
  failures = 0
  /** The factor by which consecutive response timeouts have lengthened the next one. */
  timeoutFactor = 1
  /** The store to which the current attempt is sent. */
  target = ''
  lastError: Error | null = null
  /** Whether a retry is waiting for its backoff timer. */
  waiting = false
  /**
   * True if the current attempt to send the pending commands followed a backoff delay. A redirect to another leader is
   * then followed immediately, without a second delay.
   */
  waited = false
  /**
   * True if sending this queue's pending commands to the range is already scheduled, so that it is not scheduled twice.
   */
  dirty = false
  /** The monotonic time in ms at which commands were last sent. */
  sentMs = Number.NEGATIVE_INFINITY
  /** Set while all unsent commands linger. It cancels the timer that sends them. */
  cancelLinger: (() => void) | null = null
  /**
   * The monotonic time in ms at which the range last responded or the last attempt to send commands started, whichever
   * is later.
   */
  progressMs = 0
  /**
   * The monotonic time in ms since which this client has been waiting for the range to respond. The wait restarts with
   * each response, and with the first command after an idle period.
   */
  answeredMs = 0
  bytes = 0
  /**
   * The tenants with a rejected command whose caller has not received the error yet, and the number of such commands. A
   * command is rejected when too many are pending for its range.
   */
  readonly refusals = new Map<string, number>()
  closed = false
  /** The keys, as latin1 text, whose next commands this draining queue must carry. `ProposalOrder` records them. */
  readonly abandonedKeys = new Set<string>()
  /**
   * The queues over which a range split or merge has spread this queue's pending commands, including this queue. They
   * share one stream id and command numbering. Null if there are no others.
   */
  #forks: Set<ProposalStream<Command, Response>> | null = null
  /** The next sequence number. Forks share it, so that none of them uses a number twice. */
  #numbering = { next: 1 }
  #answered = 0
  /** The highest sequence number that any attempt has sent. */
  #sentUpTo = 0
  /** The highest sequence number that was sent and then abandoned, since the range's epoch last changed. */
  #abandonedUpTo = 0
  /**
   * The queue of pending commands, which starts at index `#head`. Earlier elements are set to null, so that completed
   * commands can be garbage collected.
   */
  #calls: (Call<Command, Response> | null)[] = []
  #head = 0
  #sent = 0
  #sentBytes = 0
  /** Kept only from the first call to {@link shares} until the queue is empty, so that other commands do not pay for it. */
  #shares: TenantShares | null = null

  constructor(descriptor: RangeDescriptor, stream: string, isDraining: boolean) {
    this.descriptor = descriptor
    this.stream = stream
    this.isDraining = isDraining
  }

  /**
   * Creates a draining queue for commands that were extracted from this one. They keep their stream id and sequence
   * numbers, so the range still recognizes duplicates. The first one names no predecessor: this queue's last answered
   * command may have been applied after the split, and the other range would then wait for it forever.
   */
  fork(descriptor: RangeDescriptor, calls: readonly Call<Command, Response>[]): ProposalStream<Command, Response> {
    const fork = new ProposalStream<Command, Response>(descriptor, this.stream, true)
    fork.#sentUpTo = this.#sentUpTo
    fork.#numbering = this.#numbering
    fork.startWaiting(this.progressMs, this.answeredMs)
    for (const call of calls) fork.#append(call)
    this.#forks ??= new Set([this])
    this.#forks.add(fork)
    fork.#forks = this.#forks
    return fork
  }

  /** Appends commands that were extracted from `source`, with new numbers. They must never have been sent. */
  takeOver(source: ProposalStream<Command, Response>, calls: readonly Call<Command, Response>[]): void {
    if (this.length === 0) this.startWaiting(source.progressMs, source.answeredMs)
    for (const call of calls) this.push(call)
  }

  /** Resets the timeouts of an empty queue that is about to get a command. */
  startWaiting(progressMs: number, answeredMs: number): void {
    this.progressMs = progressMs
    this.answeredMs = answeredMs
    this.lastError = null
    this.timeoutFactor = 1
  }

  /** Updates the range's descriptor, which is undefined if the range no longer exists. */
  follow(descriptor: RangeDescriptor | undefined): void {
    if (descriptor?.epoch.version !== this.descriptor.epoch.version) {
      // The range rejects whatever was sent for its earlier epoch.
      this.rewind()
      this.#abandonedUpTo = 0
      this.abandonedKeys.clear()
    }
    this.descriptor = descriptor ?? this.descriptor
  }

  /** Closes this per-range command queue, which must have no pending commands. */
  close(): void {
    this.closed = true
    this.#detachFromForks()
  }

  get length(): number {
    return this.#calls.length - this.#head
  }

  get oldest(): Call<Command, Response> | null {
    return this.#calls[this.#head] ?? null
  }

  /** Whether the range may still apply an abandoned command, because it has responded to no later one. */
  get needsFence(): boolean {
    return this.#abandonedUpTo > this.#answered
  }

  /** Whether any attempt has sent this command, so that a range may have applied it. */
  hasSent({ number, answered }: Call<Command, Response>): boolean {
    return answered || number <= this.#sentUpTo
  }

  get unsent(): number {
    return this.length - this.#sent
  }

  /**
   * The sequence number of the last command whose response was delivered to its caller, and which is therefore known to
   * be applied.
   */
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

  /** Returns how much of the queue each tenant holds. */
  shares(): TenantShares {
    if (this.#shares === null) {
      this.#shares = new TenantShares()
      for (let at = this.#head; at < this.#calls.length; at++) this.#shares.count(this.#calls[at]!, 1)
    }
    return this.#shares
  }

  push(call: Call<Command, Response>): void {
    call.number = this.#numbering.next++
    this.#append(call)
  }

  /**
   * Appends a pending command that already has a sequence number, which must be higher than that of every command
   * queued here.
   */
  #append(call: Call<Command, Response>): void {
    const last = this.#calls[this.#calls.length - 1] ?? null
    assert(last === null || last.number < call.number, 'The sequence numbers of a stream must increase')
    this.#calls.push(call)
    this.bytes += call.bytes
    this.#shares?.count(call, 1)
  }

  /**
   * Returns the next batch of consecutively numbered commands to send to the range, or null if all are sent or the
   * limit on unacknowledged bytes is reached.
   */
  nextBatch(limits: ProposalStreamLimits): OutgoingBatch<Command> | null {
    const calls = this.#calls
    let at = this.#head + this.#sent
    for (; at < calls.length && calls[at]!.answered; at++) this.#sentBytes += calls[at]!.weight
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
      if (batch.bytes > 0 && batch.bytes + call.weight > limits.batchBytesMax) break
      batch.keys.push(call.key)
      batch.commands.push(call.command)
      batch.bytes += call.weight
      if (call.received !== null) batch.early = true
    }
    batch.run.count = batch.commands.length
    this.#sentUpTo = Math.max(this.#sentUpTo, first + batch.run.count - 1)
    if (this.#forks !== null) this.#markMovedBySplit(batch.run, this.#forks)
    this.#sent = at - this.#head
    this.#sentBytes += batch.bytes
    return batch
  }

  /** Starts a new attempt to send to the range, which resends all pending commands from the oldest. */
  rewind(): void {
    this.attempt++
    this.#sent = 0
    this.#sentBytes = 0
  }

  /**
   * Gives this queue a new stream id, and renumbers the pending commands from 1. A range detects duplicate commands by
   * stream id and number. This is needed when the range has forgotten the old id.
   */
  renew(stream: string): void {
    this.#detachFromForks()
    this.stream = stream
    this.#answered = 0
    this.#sentUpTo = 0
    this.#abandonedUpTo = 0
    this.#numbering = { next: 1 }
    for (let at = this.#head; at < this.#calls.length; at++) this.#calls[at]!.number = this.#numbering.next++
    this.rewind()
  }

  /**
   * Records a range's responses to a batch of commands. Ignores commands that a split or merge has since moved to
   * another range.
   */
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
    const call = this.oldest
    if (call === null || !call.answered) return null
    this.#calls[this.#head++] = null
    if (this.#sent > 0) {
      this.#sent--
      this.#sentBytes -= call.weight
    }
    this.bytes -= call.bytes
    this.#shares?.count(call, -1)
    this.#answered = call.number
    if (this.#head === this.#calls.length) {
      this.#shares = null
      this.#calls = []
      this.#head = 0
    } else if (this.#head > 1024 && this.#head * 2 > this.#calls.length) {
      this.#calls.splice(0, this.#head)
      this.#head = 0
    }
    return call
  }

  /** Removes and returns the unanswered commands that match the predicate. They are never sent again. */
  abandon(fails: (call: Call<Command, Response>) => boolean): Call<Command, Response>[] {
    const calls = this.extract((call) => !call.answered && fails(call))
    const last = calls.findLast((call) => this.hasSent(call))
    this.#abandonedUpTo = Math.max(this.#abandonedUpTo, last?.number ?? 0)
    return calls
  }

  /** Removes and returns the pending commands that match the predicate. */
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
      this.#sentBytes -= call.weight
    }
    if (taken.length === 0) return taken
    this.#shares = null
    this.#calls = kept
    this.#head = 0
    this.#sent = sent
    return taken
  }

  /** Whether any command that still awaits the range's response matches the predicate. */
  hasPending(matches: (call: Call<Command, Response>) => boolean): boolean {
    for (let at = this.#head; at < this.#calls.length; at++) {
      const call = this.#calls[at]!
      if (!call.answered && matches(call)) return true
    }
    return false
  }

  /**
   * Notes in an outgoing batch which command numbers are missing because a range split moved those commands to another
   * range. Otherwise the receiving range would assume that they were abandoned or acknowledged.
   */
  #markMovedBySplit(run: Run, family: ReadonlySet<ProposalStream<Command, Response>>): void {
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
