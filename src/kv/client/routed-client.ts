import { BrokerError, ERRORS, type ErrorCode } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import { coalesce } from '../../base/scheduling/coalesce.ts'
import type { QueueingDelay } from '../../base/scheduling/queueing-delay.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import { LOST } from '../range/client-sessions.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'
import type { Run } from '../range/entry.ts'
import { type Done, HOLD_MS, LINGER_MS, type MutateOptions, type QueryOptions, type RangeClient } from './client.ts'
import { ProposalOrder } from './core/proposal-order.ts'
import type { Call, ProposalStream, ProposalStreamLimits } from './core/proposal-stream.ts'
import { LeaderCache, suggestsWrongLeader, timeoutCode } from './leader-cache.ts'
import { Queries } from './queries.ts'
import { RangeCache } from './range-cache.ts'
import { CUT_OFF_MS, RangeMonitor } from './range-monitor.ts'
import { nextTimeoutFactor, type RetryLimits, resendAfterMs, retryDelayMs } from './retry.ts'
import { tenantOfKey } from './tenant-shares.ts'
import type { PartialRefusal } from './transport.ts'
import { type RangeTransport, refusesGrowth } from './transport.ts'

export interface RoutedClientOptions<Command, Response, Query, QueryResult> {
  service: KeySpaceName
  transport: RangeTransport<Command, Response, Query, QueryResult>
  /**
   * A globally unique id for this storage client. It prefixes the ids by which ranges detect duplicate commands, so
   * that different clients never collide.
   */
  incarnation: string
  clock: Clock
  random: Random
  log: Logger
  /**
   * Estimates the size of a write command in bytes, in order to limit the bytes queued for a range. By default, each
   * command counts as 64 bytes.
   */
  commandBytes?: ((command: Command) => number) | undefined
  limits?: Partial<ClientLimits>
  /** Receives the latency of each batch that a range has applied. Admission control adapts to it. */
  delay?: QueueingDelay | undefined
  /** A batch that has only such commands is not reported to `delay`. */
  isBackground?: ((command: Command) => boolean) | undefined
  /**
   * Whether a command needs disk space, and so is rejected by a store whose disk is almost full. By default, every
   * command is assumed to need space.
   */
  grows?: ((command: Command) => boolean) | undefined
  /**
   * An optional check before a command is sent. If it returns an error, the command fails immediately with that error.
   * If it returns null, the command is sent.
   */
  refuses?: (command: Command) => BrokerError | null
}

export interface ClientLimits extends ProposalStreamLimits, RetryLimits {
  /** Default deadline of a call, in milliseconds. Default {@link HOLD_MS}. */
  deadlineMs: number
  /**
   * Maximum pending commands and bytes per range. Further calls fail with OVERLOADED. Default 262,144 and 64 MiB.
   * Backpressure pauses a client only after its request, so there must be space for one from every connection.
   * A tenant that holds little of a full queue may use a reserve of the same size.
   */
  commandsMax: number
  bytesMax: number
}

export type PendingVisitor = (keySpace: KeySpaceName, key: Uint8Array, command: unknown) => void

const MIB = 1024 * 1024

export const CLIENT_LIMITS: ClientLimits = {
  deadlineMs: HOLD_MS,
  attemptMs: 1_000,
  backoffMsMin: 5,
  backoffMsMax: 100,
  commandsMax: 262_144,
  bytesMax: 64 * MIB,
  batchCommandsMax: 4_096,
  batchBytesMax: MIB,
  windowBytesMax: 2 * MIB,
}

/** Interval in ms at which pending calls to ranges are checked for expired deadlines and overdue responses. */
const TICK_MS = 100
/** The ticks are aligned with Raft's, so that they need no wake-up of their own. */
const NEXT_TICK = { periodMs: TICK_MS }
const REFRESH_INTERVAL_MS = 100
/** A tenant may use a full queue's reserve until it holds this fraction of the queue's limits. */
const RESERVE_SHARE = 1 / 16

/**
 * Sends a key space's commands to the ranges that hold their keys. Commands are queued per range in a {@link
 * ProposalStream}, and sent once per event loop turn. This class owns the timers, retries and I/O, and {@link
 * ProposalOrder} decides which queue holds and sends a command.
 *
 * Hot path: every write for subscriptions, sessions and retained messages passes through here. A command allocates one
 * object. All commands share one timer, and `mutateWith` needs no promise. With the memory engine, a command takes 6 us
 * from call to response, or 1.2 us in batches of 16 or more (`bench/micro/store.ts`).
 */
export class RoutedClient<Command, Response, Query, QueryResult>
  implements RangeClient<Command, Response, Query, QueryResult>
{
  readonly #options: RoutedClientOptions<Command, Response, Query, QueryResult>
  readonly #limits: ClientLimits
  readonly #rangeCache = new RangeCache()
  readonly #order: ProposalOrder<Command, Response>
  readonly #queries: Queries<Query, QueryResult>
  readonly #leaders = new LeaderCache()
  readonly #monitor: RangeMonitor
  #dirty: ProposalStream<Command, Response>[] = []
  #unrouted: Call<Command, Response>[] = []
  readonly #schedule = coalesce(
    (flush) => this.#options.transport.schedule(flush),
    () => this.#flush(),
  )
  readonly #ticks: BackgroundTask
  /** Monotonic time, cached for the current loop iteration; 0 if not read yet. */
  #nowMs = 0
  /**
   * The earliest time at which an error may next trigger a refresh of the cached range descriptors. Refreshes are rate
   * limited because errors can arrive by the thousand.
   */
  #nextRefreshMs = 0

  constructor(options: RoutedClientOptions<Command, Response, Query, QueryResult>) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => this.#tick())
    this.#limits = { ...CLIENT_LIMITS, ...options.limits }
    this.#order = new ProposalOrder(options.incarnation)
    this.#rangeCache.update(options.transport.knownRanges())
    this.#monitor = new RangeMonitor(options.transport)
    this.#queries = new Queries(options, this.#limits, {
      locate: (key) => this.#rangeCache.locate(key),
      learn: (error) => this.#learn(error),
      leaders: this.#leaders,
      monitor: this.#monitor,
      now: () => this.#now(),
    })
  }

  mutate(key: Uint8Array, command: Command, options?: MutateOptions): Promise<Response> {
    return new Promise((resolve, reject) => {
      const done: Done<Response> = (error, response) => (error === null ? resolve(response as Response) : reject(error))
      this.mutateWith(key, command, done, options)
    })
  }

  mutateWith(key: Uint8Array, command: Command, done: Done<Response>, options?: MutateOptions, tag = 0): void {
    const refused = this.#options.refuses?.(command) ?? null
    if (refused !== null) {
      this.#options.transport.schedule(() => this.#finish({ done, tag }, refused, null))
      return
    }
    const bytes = this.#options.commandBytes?.(command) ?? 64
    const deadlineMs = Math.ceil(this.#now() + (options?.deadlineMs ?? this.#limits.deadlineMs))
    const received = options?.received ?? null
    const independent = options?.independent ? options : null
    const call = {
      key,
      command,
      done,
      tag,
      bytes,
      weight: Math.max(bytes, options?.weight ?? 0),
      deadlineMs,
      independent,
      number: 0,
      received,
      answered: false,
      response: null,
    }
    const stream = this.#unrouted.length > 0 ? null : this.#streamOf(key)
    if (
      stream === null
        ? this.#ticks.isStopped || this.#unrouted.length >= this.#limits.commandsMax
        : this.#isFull(stream, call)
    ) {
      const error = this.#refusal(stream)
      const tenant = tenantOfKey(key)
      const refusals = stream?.refusals
      refusals?.set(tenant, (refusals.get(tenant) ?? 0) + 1)
      this.#options.transport.schedule(() => {
        if (refusals?.get(tenant) === 1) refusals.delete(tenant)
        else refusals?.set(tenant, refusals.get(tenant)! - 1)
        this.#finish({ done, tag }, error, null)
      })
      return
    }
    if (stream === null) this.#unrouted.push(call)
    else this.#push(stream, call, options?.mayLinger)
    this.#ticks.wake(NEXT_TICK)
  }

  query(key: Uint8Array, query: Query, options?: QueryOptions): Promise<QueryResult> {
    if (this.#ticks.isStopped) return Promise.reject(this.#closedError())
    const answer = this.#queries.submit(key, query, options)
    this.#ticks.wake(NEXT_TICK)
    return answer
  }

  locate(key: Uint8Array): RangeDescriptor {
    const found = this.#rangeCache.locate(key) ?? this.#refreshed(key)
    if (found === undefined) {
      const message = `Cannot locate a key of the "${this.#options.service}" service: this node knows no range that contains it`
      throw new BrokerError('RANGE_NOT_FOUND', message)
    }
    return found
  }

  leader(key: Uint8Array): string {
    const range = this.#rangeCache.locate(key) ?? this.#refreshed(key)
    return range === undefined ? '' : this.#leaders.of(range)
  }

  isCutOff(key: Uint8Array): boolean {
    const range = this.#rangeCache.locate(key) ?? this.#refreshed(key)
    return range === undefined || this.#monitor.isCutOff(range, this.#options.clock.monotonic())
  }

  isReachable(key: Uint8Array): boolean {
    const range = this.#rangeCache.locate(key)
    return range !== undefined && this.#monitor.isReachable(range, this.#options.clock.monotonic())
  }

  /** Visits the commands that have no outcome yet. */
  forEachPending(visit: PendingVisitor): void {
    const each = ({ key, command }: Call<Command, Response>): boolean => {
      visit(this.#options.service, key, command)
      return false
    }
    for (const call of this.#unrouted) each(call)
    for (const stream of this.#order.all()) stream.hasPending(each)
  }

  async close(): Promise<void> {
    if (this.#ticks.isStopped) return
    this.#ticks.stop()
    const error = this.#closedError()
    this.#queries.close(error)
    for (const call of this.#unrouted.splice(0)) this.#finish(call, error, null)
    for (const stream of this.#order.all()) {
      for (const call of stream.extract(always)) this.#finish(call, error, null)
    }
    this.#order.clear()
  }

  /**
   * Whether to reject a new write because too many are pending for the range. Only the tenants that fill the queue are
   * rejected. After one rejection, all writes of that tenant are rejected until the error has reached the caller.
   * Otherwise a smaller write could overtake the retry of the rejected one.
   */
  #isFull(stream: ProposalStream<Command, Response>, { key, bytes }: Call<Command, Response>): boolean {
    const { commandsMax, bytesMax } = this.#limits
    if (stream.refusals.size > 0 && stream.refusals.has(tenantOfKey(key))) return true
    if (stream.length === 0 || (stream.length < commandsMax && stream.bytes + bytes <= bytesMax)) return false
    if (stream.length >= 2 * commandsMax || stream.bytes + bytes > 2 * bytesMax) return true
    const held = stream.shares().of(tenantOfKey(key))
    return held.commands >= commandsMax * RESERVE_SHARE || held.bytes >= bytesMax * RESERVE_SHARE
  }

  #push(stream: ProposalStream<Command, Response>, call: Call<Command, Response>, mayLinger = false): void {
    if (stream.length === 0) stream.startWaiting(this.#now(), this.#now())
    if (mayLinger && stream.unsent === 0) this.#linger(stream)
    stream.push(call)
    if (!mayLinger || stream.cancelLinger === null) this.#markDirty(stream)
  }

  #linger(stream: ProposalStream<Command, Response>): void {
    const waitMs = Math.floor(stream.sentMs + LINGER_MS - this.#now())
    if (waitMs > 0) stream.cancelLinger ??= this.#options.clock.after(waitMs, () => this.#markDirty(stream))
  }

  /**
   * Retries the commands that are waiting because their range was unknown or had too many pending. They keep their
   * order and precede newer commands. Commands that wait for the same range time out together.
   */
  #routeUnrouted(nowMs: number): void {
    if (this.#unrouted.length === 0) return
    const waiting = new Map<ProposalStream<Command, Response> | null, Call<Command, Response>[]>()
    for (const call of this.#unrouted.splice(0)) {
      const stream = this.#streamOf(call.key)
      const before = waiting.get(stream)
      if (before !== undefined) before.push(call)
      else if (stream === null || this.#isFull(stream, call)) waiting.set(stream, [call])
      else this.#push(stream, call)
    }
    const isDue = (calls: readonly Call<Command, Response>[]) => calls.some(({ deadlineMs }) => deadlineMs <= nowMs)
    const all = [...waiting]
    this.#unrouted = all.flatMap(([, calls]) => (isDue(calls) ? [] : calls))
    for (const [stream, calls] of all) {
      if (isDue(calls)) for (const call of calls) this.#finish(call, this.#refusal(stream), null)
    }
  }

  #now(): number {
    if (this.#nowMs === 0) {
      this.#nowMs = this.#options.clock.monotonic()
      this.#schedule()
    }
    return this.#nowMs
  }

  #streamOf(key: Uint8Array): ProposalStream<Command, Response> | null {
    const descriptor = this.#ticks.isStopped ? undefined : (this.#rangeCache.locate(key) ?? this.#refreshed(key))
    return descriptor === undefined ? null : this.#order.open(descriptor)
  }

  #refreshed(key: Uint8Array): RangeDescriptor | undefined {
    this.#learn(null)
    return this.#rangeCache.locate(key)
  }

  #refusal(stream: ProposalStream<Command, Response> | null): BrokerError {
    const { service } = this.#options
    if (this.#ticks.isStopped) return this.#closedError()
    if (stream === null)
      return new BrokerError(
        'RANGE_NOT_FOUND',
        `Cannot write "${service}" data: this node knows no range (shard) that contains the key`,
      )
    const message = `Range "${stream.descriptor.id}" is overloaded: ${stream.length} commands (${stream.bytes} bytes) are pending`
    return new BrokerError('OVERLOADED', message)
  }

  #closedError(): BrokerError {
    return new BrokerError(
      'CLOSED',
      `Cannot send a request to the "${this.#options.service}" service: this node is shutting down`,
    )
  }

  #markDirty(stream: ProposalStream<Command, Response>): void {
    stream.cancelLinger?.()
    stream.cancelLinger = null
    if (stream.dirty || stream.waiting) return
    stream.dirty = true
    this.#dirty.push(stream)
    this.#schedule()
  }

  #flush(): void {
    this.#nowMs = 0
    if (this.#dirty.length === 0) return
    const streams = this.#dirty
    this.#dirty = []
    for (const stream of streams) {
      stream.dirty = false
      if (!stream.waiting && !stream.closed) this.#send(stream)
    }
  }

  #send(stream: ProposalStream<Command, Response>): void {
    const { transport, clock, isBackground } = this.#options
    const sender = this.#order.sender(stream)
    if (sender === null) return
    if (sender !== stream) return this.#markDirty(sender)
    const sentMs = clock.monotonic()
    for (let outgoing = stream.nextBatch(this.#limits); outgoing !== null; outgoing = stream.nextBatch(this.#limits)) {
      const { run } = outgoing
      const { attempt, answered } = stream
      const { id, epoch } = stream.descriptor
      const batch = { range: id, epochVersion: epoch.version, ...outgoing }
      const delay = isBackground !== undefined && outgoing.commands.every(isBackground) ? null : this.#options.delay
      const target = this.#leaders.of(stream.descriptor)
      if (stream.sent === run.count) stream.target = target
      stream.sentMs = sentMs
      transport.propose(target, batch, (error, responses) => {
        if (this.#ticks.isStopped) return
        const nowMs = clock.monotonic()
        if (error === null && responses !== null) delay?.record(id, nowMs - sentMs, nowMs)
        if (error === null) this.#answered(stream, run, responses)
        else if (attempt === stream.attempt && run.stream === stream.stream) this.#failed(stream, run, answered, error)
      })
    }
  }

  #answered(
    stream: ProposalStream<Command, Response>,
    run: Run,
    responses: readonly (Response | typeof LOST)[] | null,
  ): void {
    if (run.stream !== stream.stream) return
    if (responses === null) return stream.receive(run, (call) => this.#received(call))
    stream.progressMs = this.#options.clock.monotonic()
    stream.answeredMs = stream.progressMs
    stream.failures = 0
    stream.timeoutFactor = 1
    stream.answer(run, responses)
    this.#release(stream)
  }

  /** Passes a range's responses to their callers in call order, stopping at the first call that is still pending. */
  #release(stream: ProposalStream<Command, Response>): void {
    for (let call = stream.shiftAnswered(); call !== null; call = stream.shiftAnswered()) {
      if (call.response === LOST) this.#finish(call, this.#lostResponseError(stream), null)
      else {
        if (call.received !== null) this.#received(call)
        this.#finish(call, null, call.response)
      }
    }
    if (stream.unsent > 0 && stream.cancelLinger === null) this.#markDirty(stream)
    const open = this.#order.settle(stream)
    if (open !== null) this.#markDirty(open)
  }

  #lostResponseError(stream: ProposalStream<Command, Response>): BrokerError {
    const message = `A write to range "${stream.descriptor.id}" was applied, but its response is no longer cached`
    return new BrokerError('UNAVAILABLE', message)
  }

  /**
   * Handles the failure of a batch of numbered commands that was sent to a range.
   * @param answered the number of the last command that the range had acknowledged when the batch was sent
   */
  #failed(stream: ProposalStream<Command, Response>, run: Run, answered: number, error: BrokerError): void {
    stream.lastError = error
    const growth = refusesGrowth(error)
    const { refused } = (error.hint ?? {}) as Partial<PartialRefusal>
    if (refused !== undefined) {
      const positions = new Set(refused)
      const failed = this.#order.abandon(stream, ({ number }) => positions.has(number - run.first))
      for (const call of failed) this.#finish(call, error, null)
      this.#release(stream)
      return this.#retry(stream, true)
    }
    if (ERRORS[error.code].retry === 'never' || growth) {
      // If the disk is full, also fail all later commands that need disk space. Otherwise, once space is freed, they
      // could overtake the callers' retries of the failed commands.
      const grows = ({ command }: Call<Command, Response>) => this.#options.grows?.(command) ?? true
      const failed = growth
        ? this.#order.abandon(stream, (call) => call.number >= run.first && grows(call), grows)
        : this.#order.abandon(stream, ({ number }) => number >= run.first && number < run.first + run.count)
      for (const call of failed) this.#finish(call, error, null)
      this.#release(stream)
    } else if (error.code === 'SEQUENCE_GAP') {
      // The error reports the last sequence number that the range has applied for this sender. If that is lower than an
      // acknowledged one, the range has lost its deduplication state for this sender. None of the pending commands was
      // then applied, so resend them under a new stream id.
      const { applied } = (error.hint ?? {}) as { applied?: number }
      if (applied !== undefined && applied < answered) this.#order.renew(stream)
    }
    // Resend without backoff if the error names where to send the commands, or if the disk is full. The commands that
    // need disk space have already been failed, and the rest can succeed.
    const learned = this.#learn(error) || growth
    if (!learned) this.#leaders.tryNextReplica(stream.descriptor, error)
    this.#retry(stream, learned)
  }

  /**
   * Resends all of a range's pending commands after a failure. It does so immediately if the error named a new leader
   * or range to send them to (`learned`), and otherwise after a backoff.
   */
  #retry(stream: ProposalStream<Command, Response>, learned: boolean): void {
    if (stream.closed) return
    stream.rewind()
    if (stream.length === 0) return
    stream.failures++
    stream.progressMs = this.#now()
    // Limit the number of retries without backoff. Otherwise two replicas that each name the other as leader would
    // cause a busy loop.
    if (learned && (stream.failures <= 3 || stream.waited)) {
      stream.waited = false
      this.#markDirty(stream)
      return
    }
    if (stream.waiting) return
    stream.waiting = true
    this.#options.clock.after(retryDelayMs(stream.failures, stream.length, this.#limits, this.#options.random), () => {
      stream.waiting = false
      stream.waited = true
      stream.progressMs = this.#now()
      this.#markDirty(stream)
    })
  }

  /**
   * Updates the cached range descriptors and leaders from the routing information in an error response. Returns true if
   * either changed.
   */
  #learn(error: BrokerError | null): boolean {
    const hint = (error?.hint ?? {}) as { descriptors?: RangeDescriptor[] }
    const learned = this.#leaders.learn(error)
    const descriptorsSeen = [...(hint.descriptors ?? [])]
    if (this.#shouldRefreshCache(error)) descriptorsSeen.push(...this.#options.transport.knownRanges())
    if (descriptorsSeen.length === 0 || !this.#rangeCache.update(descriptorsSeen)) return learned
    this.#reroute()
    return true
  }

  /**
   * Whether an error calls for refreshing the range cache. A replica that does not respond counts too, because it may
   * have been removed.
   */
  #shouldRefreshCache(error: BrokerError | null): boolean {
    if (error === null || error.code === 'EPOCH_MISMATCH' || error.code === 'RANGE_NOT_FOUND') return true
    if (!suggestsWrongLeader(error) || this.#now() < this.#nextRefreshMs) return false
    this.#nextRefreshMs = this.#now() + REFRESH_INTERVAL_MS
    return true
  }

  #reroute(): void {
    this.#order.reroute(this.#rangeCache)
    // Responses are delivered in request order per range, so a pending request holds up later ones. A split or merge
    // may have moved that request to another range, so deliver the responses that are now unblocked.
    for (const stream of [...this.#order.all()]) this.#release(stream)
    for (const stream of this.#order.all()) this.#markDirty(stream)
  }

  #tick(): When | null {
    const nowMs = this.#options.clock.monotonic()
    this.#routeUnrouted(nowMs)
    let busy = this.#queries.tick(nowMs) || this.#unrouted.length > 0
    for (const stream of [...this.#order.all()]) {
      if (stream.length === 0) continue
      this.#checkDeadlines(stream, nowMs)
      if (stream.sent > 0 && !stream.waiting) this.#checkResponseTimeout(stream, nowMs)
    }
    // Keep the timeout timer running while any range has pending commands. This is checked in a separate, final loop
    // because the code above may have moved commands between ranges.
    for (const stream of this.#order.all()) if (stream.length > 0) busy = true
    return busy ? NEXT_TICK : null
  }

  #checkDeadlines(stream: ProposalStream<Command, Response>, nowMs: number): void {
    const isCutOff = this.#monitor.isCutOff(stream.descriptor, nowMs)
    if (isCutOff && nowMs - stream.answeredMs >= CUT_OFF_MS) return this.#expire(stream, 'NO_QUORUM')
    const isOver = ({ deadlineMs, independent }: Call<Command, Response>) =>
      deadlineMs <= nowMs || (independent !== null && (isCutOff || independent.signal?.aborted === true))
    if (!stream.hasPending(isOver)) return
    const code = isCutOff ? 'NO_QUORUM' : timeoutCode(stream.lastError)
    if (stream.hasPending((call) => call.independent === null && isOver(call))) return this.#expire(stream, code)
    const calls = this.#order.abandon(stream, isOver)
    if (isCutOff) this.#options.transport.abandon?.(stream.descriptor)
    const timedOut = timeoutError(stream, code)
    const cancelled = new BrokerError('CANCELLED', `A command on range "${stream.descriptor.id}" was cancelled`)
    for (const call of calls) this.#finish(call, call.independent?.signal?.aborted ? cancelled : timedOut, null)
    this.#release(stream)
  }

  /**
   * Resends a range's commands if it has not responded for too long. The timeout grows with the bytes in flight, because
   * a large batch takes longer and resending it would only add load.
   */
  #checkResponseTimeout(stream: ProposalStream<Command, Response>, nowMs: number): void {
    const { descriptor, target, timeoutFactor } = stream
    const leader = this.#monitor.leaderOf(descriptor, nowMs)
    const attemptMs = this.#limits.attemptMs * (1 + stream.sentBytes / MIB)
    const timeoutMs = resendAfterMs(attemptMs, timeoutFactor, target, leader)
    if (nowMs - stream.progressMs < timeoutMs) return
    const message = `No response from range "${descriptor.id}" within ${Math.round(timeoutMs)} ms`
    stream.lastError = new BrokerError('TIMEOUT', message)
    stream.timeoutFactor = nextTimeoutFactor(timeoutFactor, this.#options.random)
    this.#learn(null)
    this.#leaders.onTimeout(stream.descriptor, target, leader)
    this.#retry(stream, false)
  }

  /**
   * Fails all unanswered commands in a queue after a timeout, and those that wait for it after a split or merge. They
   * could otherwise overtake the retries of the failed ones.
   */
  #expire(stream: ProposalStream<Command, Response>, code: ErrorCode): void {
    const error = timeoutError(stream, code)
    const calls = this.#order.abandon(stream, always, always)
    this.#options.transport.abandon?.(stream.descriptor)
    for (const call of calls) this.#finish(call, error, null)
    this.#release(stream)
    this.#markDirty(stream)
  }

  #received(call: Call<Command, Response>): void {
    const { received, tag } = call
    call.received = null
    try {
      received?.(tag)
    } catch (cause) {
      this.#logCallbackError(cause)
    }
  }

  #finish({ done, tag }: { done: Done<Response>; tag: number }, error: Error | null, response: Response | null): void {
    try {
      done(error, response, tag)
    } catch (cause) {
      this.#logCallbackError(cause)
    }
  }

  #logCallbackError(cause: unknown): void {
    this.#options.log.error(
      { err: cause, service: this.#options.service },
      'Internal error: the completion callback of a write to a range threw an exception',
    )
  }
}

function always(): boolean {
  return true
}

function timeoutError(
  { descriptor, lastError }: { descriptor: RangeDescriptor; lastError: Error | null },
  code: ErrorCode,
): BrokerError {
  const message = `A command on range "${descriptor.id}" timed out: ${lastError?.message ?? 'no response'}`
  return new BrokerError(code, message, { cause: lastError })
}
