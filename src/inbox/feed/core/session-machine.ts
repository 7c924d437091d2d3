/**
 * Delivers the queued messages of one persistent session to the client's connection. The machine reserves and reads
 * entries ahead of the client, so an acknowledgement releases the next one from memory.
 *
 *     stored ─► ready ─► in flight ─► acknowledged ─► trimmed
 *
 * Invariants:
 * - Entries are sent once each, in queue order, only while the feed is open and only within the committed window.
 * - An entry is trimmed only after it was acknowledged, has expired, or was sent at QoS 0.
 * - At most one page is being read. An open feed has at most one pending trim.
 * - A closed feed holds no unsent entry.
 *
 * Hot path (benchmark: `persistent`, online): a message that was just queued is passed on without a storage read.
 * `grown` and `acknowledge` allocate no effect.
 */

import { assert } from '../../../base/assert.ts'
import { unpoolMessage } from '../../../domain/message.ts'
import { crossed, thresholds } from '../../../domain/thresholds.ts'
import type { FeedEntry, SessionHandle } from '../../contract.ts'
import { conflict } from '../../errors.ts'
import { NO_LAG, type TrimCommand } from '../../queue/store/types.ts'
import { FIRST_WINDOW, reservableOf } from '../../sessions/store/session.ts'
import type { Fenced } from '../../store/command.ts'
import { keyOf } from '../../store/schema.ts'
import type { InboxQueryResult } from '../../store/tables.ts'
import { STALL_MS } from './client-activity.ts'
import { type LossReason, Outbox, type Proposal, type Timer } from './effects.ts'
import { HeldQos0 } from './held-qos0.ts'
import {
  type FeedEnvironment,
  type FeedMachine,
  type FeedSettings,
  hasExpired,
  type Outcome,
  type Transitions,
  transition,
} from './machine.ts'
import { PostponedEntries } from './postponed-entries.ts'
import { QueueCursor } from './queue-cursor.ts'
import { availableBytes, ENTRY_BYTES, type SizedEntry } from './read-ahead.ts'
import { SentEntries } from './sent-entries.ts'

type State =
  /** The feed waits for the queue's position. */
  | 'opening'
  /** The local replica has not applied this connection's attach. At the next tick, the feed queries the leader instead. */
  | 'awaiting-attach'
  | 'open'
  | 'closed'

const TRANSITIONS: Transitions<State> = {
  opening: ['awaiting-attach', 'open', 'closed'],
  'awaiting-attach': ['opening', 'open', 'closed'],
  open: ['closed'],
  closed: [],
}

export type SessionEffect =
  /** The driver queries the local replica or the leader, and calls `positionRead`, or `resync` after an error. */
  | { type: 'read-position'; isLocal: boolean }
  /** The driver calls `beginPage` when it is this feed's turn, and then `pageRead`. */
  | { type: 'read-page' }
  /** The node that stores the queue may push entries up to `upTo` (flow control). */
  | { type: 'allow'; upTo: number }
  | { type: 'blocked'; packetId: number }
  /** The connection sends these postponed entries now. */
  | { type: 'resume'; entries: FeedEntry[] }
  /** The driver runs the machine immediately. */
  | { type: 'run' }

interface Page {
  from: number
  to: number
  limit: number
  bytesMax: number
}

export class SessionMachine implements FeedMachine<SessionEffect> {
  readonly outbox: Outbox<SessionEffect>
  readonly #options: FeedSettings
  readonly #environment: FeedEnvironment
  readonly #name: string
  readonly #owner: SessionHandle
  readonly #cursor: QueueCursor
  #state: State = 'opening'
  #messagesMax = 1
  #queuesQos0 = false
  /** All entries below this one are deleted. */
  #floor = 1
  /** How many entries the window last reserved. It starts small, because most sessions receive few messages. */
  #width = 0
  /** The limit of the latest `allow` effect. */
  #allowed = 0
  /** Created for the first entry. */
  #lazySent: SentEntries | null = null
  #batch: FeedEntry[] = []
  /** QoS 0 messages that wait until earlier queued messages have been sent, or null if there are none. */
  #held: HeldQos0 | null = null
  /** Null if there are none. They precede everything else that is unsent. */
  #postponed: PostponedEntries | null = null

  constructor(environment: FeedEnvironment, name: string, owner: SessionHandle, options: FeedSettings) {
    this.#environment = environment
    this.outbox = new Outbox(environment)
    this.#name = name
    this.#owner = owner
    this.#options = options
    this.#cursor = new QueueCursor(environment.budget)
  }

  get state(): State {
    return this.#state
  }

  /** False while the queue may hold an unsent QoS 0 message, which one that bypasses the queue would overtake. */
  get acceptsQos0(): boolean {
    return this.#state !== 'closed' && !(this.#queuesQos0 && this.#cursor.hasUnsent)
  }

  get hasUnsent(): boolean {
    return this.#cursor.hasUnsent || this.#postponed !== null
  }

  get hasPostponed(): boolean {
    return this.#postponed !== null
  }

  get sent(): Pick<SentEntries, 'consumer' | 'spareUpTo' | 'trims'> | null {
    return this.#lazySent
  }

  get fence(): Fenced {
    return { key: keyOf(this.#name), incarnation: this.#owner.incarnation, connection: this.#owner.connection }
  }

  get #sent(): SentEntries {
    return (this.#lazySent ??= new SentEntries(this.#options))
  }

  get #isIdle(): boolean {
    return this.#lazySent === null && !this.#cursor.hasUnsent
  }

  assertInvariants(): void {
    const cursor = this.#cursor
    assert(this.#state === 'open' || cursor.next > cursor.loadedUpTo, 'A feed that is not open has entries ready')
    assert(
      this.#state !== 'closed' || (this.#batch.length === 0 && this.#held === null),
      'A closed feed holds messages',
    )
    this.#lazySent?.assertInvariants()
  }

  completed(proposal: Proposal, outcome: Outcome): void {
    const { command } = proposal
    if (command.type === 'trim') this.#trimCompleted(command, outcome)
    else if (command.type === 'received') this.#receiptCompleted(proposal, command.sequence, outcome)
  }

  retry(proposal: Proposal): void {
    this.outbox.push(proposal)
  }

  // Opening

  /** Reads the queue's position: at the start, and whenever updates may have been missed. */
  resync(isLocal: boolean): void {
    if (this.#state === 'closed') return
    if (this.#state === 'awaiting-attach') this.#become('opening')
    this.#allowed = 0
    this.outbox.push({ type: 'read-position', isLocal })
  }

  /**
   * The local replica does not know this connection as the owner. A follower usually applies the attach just after the
   * leader has responded, so a new feed waits for that.
   */
  replicaLags(isLeader: boolean): void {
    if (this.#state === 'open' || isLeader) return this.resync(false)
    if (this.#state !== 'opening') return
    this.#become('awaiting-attach')
    this.outbox.wantsTick = true
  }

  positionRead(response: InboxQueryResult): void {
    if (this.#state === 'closed') return
    if (!isResult(response, 'feed')) return this.lost('taken-over')
    this.tailIs(response.tail, undefined)
    if (this.#state !== 'open') {
      this.#become('open')
      this.#cursor.start(response, this.#owner.tailAtAttach ?? 0)
      this.#floor = response.head
      this.#width = response.window - response.head + 1
      this.#queuesQos0 = response.queueQos0
      this.#messagesMax = response.messagesMax
    }
    this.outbox.push({ type: 'run' })
  }

  // Reading

  /** Takes an entry that was appended to the queue. */
  grown(sized: SizedEntry, incarnation: number | undefined, nowMs: number): void {
    if (sized.entry.sequence <= this.#cursor.tail || !this.#accepts(incarnation)) return
    this.#cursor.appended(sized, this.#sent.consumer.storage.size(nowMs), this.#sent.hasCredit())
  }

  /** Records that the queue has grown. Its new entries are read later. */
  tailIs(sequence: number, incarnation: number | undefined): void {
    if (this.#accepts(incarnation)) this.#cursor.tail = Math.max(this.#cursor.tail, sequence)
  }

  /** An update may concern an earlier session with the same client id. Earlier releases send no `incarnation`. */
  #accepts(incarnation: number | undefined): boolean {
    return this.#state !== 'closed' && (incarnation === undefined || incarnation === this.#owner.incarnation)
  }

  /** Ends a run of a feed whose updates come from another node. */
  allowPushes(nowMs: number): void {
    const ahead = Math.max(thresholds.feedPushedEntries, this.#lazySent?.consumer.storage.size(nowMs) ?? 0)
    const upTo = this.#cursor.next - 1 + ahead
    if (this.#state !== 'open' || upTo - this.#allowed < ahead / 2) return
    if (this.#allowed > 0 && this.#cursor.tail > this.#allowed) crossed('feedPushedEntries')
    this.#allowed = upTo
    this.outbox.push({ type: 'allow', upTo })
  }

  replenish(nowMs: number): void {
    if (this.#state !== 'open' || this.#isIdle) return
    const cursor = this.#cursor
    const { consumer, trims } = this.#sent
    const size = this.#windowSize(nowMs)
    const lowWater = (cursor.tail > cursor.window ? size : Math.min(this.#width, size)) / 2
    const isTrimDue = cursor.reserved < lowWater || trims.waiting >= thresholds.trimEntries
    if (isTrimDue && trims.state === 'idle') {
      if (trims.waiting >= thresholds.trimEntries) crossed('trimEntries')
      this.#trim(nowMs)
    }
    if (!this.hasUnsent) return
    // A silent client's exemption is left to the slower timer.
    if (this.#sent.needsExemption && consumer.client.silenceMs(nowMs) < STALL_MS) this.outbox.wantsTick = true
    if (!cursor.isReading && this.#nextPage(nowMs) !== null) {
      cursor.isReading = true
      this.outbox.push({ type: 'read-page' })
    }
    if (consumer.inFlight.size > 0) this.outbox.startTimer('check', consumer.client.checkInMs(nowMs))
  }

  /** Returns the page to read, or null if it is no longer needed. */
  beginPage(nowMs: number): Page | null {
    const page = this.#state === 'open' ? this.#nextPage(nowMs) : null
    this.#cursor.isReading = page !== null
    return page
  }

  /** What the client can take now is read even if the memory for read-ahead is used up. */
  #nextPage(nowMs: number): Page | null {
    const cursor = this.#cursor
    const { ready, firstAppended } = cursor.buffer
    const { storage, inFlight, limit } = this.#sent.consumer
    const from = cursor.loadedUpTo + 1
    const to = Math.min(cursor.tail, cursor.window, firstAppended - 1)
    const window = storage.size(nowMs)
    const ahead = Math.max(FIRST_WINDOW, window)
    if (to < from || ready.length > ahead / 2 || this.#isPaused(nowMs)) return null
    const credit = ready.length === 0 && this.#sent.hasCredit() ? Math.max(1, limit - inFlight.size) : 0
    const { feedPageEntries, feedPageBytes } = thresholds
    const available = availableBytes(this.#environment.budget, ready.bytes, window)
    if (available >= feedPageBytes + feedPageEntries * ENTRY_BYTES) {
      return { from, to, limit: Math.min(feedPageEntries, credit + ahead - ready.length), bytesMax: feedPageBytes }
    }
    const bytesMax = Math.min(feedPageBytes, this.#sent.freeBytes)
    return credit === 0 ? null : { from, to, limit: Math.min(feedPageEntries, credit), bytesMax }
  }

  pageRead(response: InboxQueryResult): void {
    this.#cursor.isReading = false
    if (this.#state !== 'open' || !isResult(response, 'entries')) return
    this.#cursor.load(response)
    countFullPage(response.values)
    this.outbox.push({ type: 'run' })
  }

  /** A read has failed, and the delay before its retry has passed. */
  retryPage(): void {
    this.#cursor.isReading = false
    this.outbox.push({ type: 'run' })
  }

  // Sending

  /** The message also waits for all stored messages that are known so far. */
  addQos0(entry: FeedEntry, after: number): void {
    if (this.#state === 'closed') return
    const last = Math.max(after, this.#cursor.tail)
    const isFirst = this.#held === null && this.#postponed === null && last < this.#cursor.next
    if (this.#state === 'open' && isFirst) this.#batch.push(entry)
    else {
      if (entry.message !== null) unpoolMessage(entry.message)
      this.#held ??= new HeldQos0(this.#options.bytesMax, this.#options.memory)
      this.#held.add(entry, last)
    }
    this.outbox.wantsRun = true
  }

  /** The queue's last known entry, also before the feed has read its position. */
  get tail(): number {
    return Math.max(this.#cursor.tail, this.#owner.tailAtAttach ?? 0)
  }

  /** A QoS 0 message may be sent if it waits for no later queue entry than this one. */
  #qos0MayFollow(nowMs: number): number {
    // Before the feed is open, QoS 0 messages are sent only if they exceed their memory limit.
    if (this.#state !== 'open') return -1
    // If the client blocks the stored messages, QoS 0 messages may overtake them, unless some of those have QoS 0.
    const keepsOrder = this.#isIdle || this.#queuesQos0 || !this.#sent.isBlockedByClient(nowMs)
    if (!keepsOrder) return Number.POSITIVE_INFINITY
    return this.#postponed === null ? this.#cursor.next - 1 : -1
  }

  /** See `Feed.postpone`. */
  postpone(entry: FeedEntry): boolean {
    if (this.#state !== 'open' || this.#options.isWindowStated) return false
    if (this.#postponed === null && (entry.qos === 0 || this.#sent.consumer.held <= this.#sent.consumer.limit))
      return false
    if (entry.message !== null) unpoolMessage(entry.message)
    if (entry.qos > 0) this.#sent.consumer.postpone(entry.sequence)
    this.#postponed ??= new PostponedEntries(this.#options.bytesMax, this.#options.memory)
    this.#postponed.add(entry)
    this.outbox.wantsRun = true
    return true
  }

  /** Returns false if no postponed entry may be sent. The window is then full, so no later entry is sent either. */
  #resume(postponed: PostponedEntries, nowMs: number): boolean {
    const { consumer } = this.#sent
    const mayOvertake = this.#qos0MayFollow(nowMs) === Number.POSITIVE_INFINITY
    const entries = postponed.take(consumer.limit - consumer.held, mayOvertake)
    if (entries.length === 0) return false
    if (postponed.isEmpty) this.#postponed = null
    for (const { qos, sequence } of entries) if (qos > 0) consumer.resume(sequence, nowMs)
    this.outbox.push({ type: 'resume', entries })
    return true
  }

  send(nowMs: number, clusterMs: number): boolean {
    if (this.#postponed !== null && this.#resume(this.#postponed, nowMs)) return true
    if (this.#state === 'open' && !this.#isIdle) this.#fillBatch(nowMs, clusterMs)
    if (this.#held !== null) this.#release(this.#qos0MayFollow(nowMs))
    if (this.#batch.length === 0) return false
    this.outbox.push({ type: 'deliver', entries: this.#batch })
    this.#batch = []
    return true
  }

  /** Moves ready entries into the batch, as far as the client's window allows. */
  #fillBatch(nowMs: number, clusterMs: number): void {
    const { ready } = this.#cursor.buffer
    const sent = this.#sent
    this.#cursor.promote()
    let expired = 0
    for (let entry = ready.peek(); entry !== undefined && sent.hasCredit(); entry = ready.peek()) {
      // An entry that may have been sent does not expire. Nor does a retained message for a new subscription: the
      // connection is waiting for it, and drops it itself.
      const isExpired = !entry.standing && !this.#cursor.mayHaveSent(entry) && hasExpired(entry.message, clusterMs)
      const awaitsAck = !isExpired && entry.qos > 0
      if (awaitsAck && !sent.claimPacketId(entry, this.#floor)) break
      const { bytes } = ready.shift()
      this.#release(entry.sequence - 1)
      if (isExpired) expired++
      else this.#batch.push(entry)
      if (awaitsAck) sent.add(entry.sequence, bytes, nowMs)
      else {
        sent.consumer.storage.consumed(1, nowMs)
        sent.trims.add(entry.sequence, bytes)
        this.outbox.wantsTick = true
      }
    }
    if (expired > 0) this.outbox.push({ type: 'expired', count: expired })
  }

  #release(sentUpTo: number): void {
    this.#held?.release(sentUpTo, this.#batch)
    if (this.#held?.length === 0) this.#held = null
  }

  // The client's speed

  get #backlog(): number {
    return this.#cursor.tail - this.#cursor.next + 1 + this.#sent.consumer.inFlight.size
  }

  /** The timer runs while entries wait behind unacknowledged ones. For a silent client, it lifts the feed's own limits. */
  timeout(timer: Timer, nowMs: number): void {
    this.outbox.timerEnded(timer)
    if (this.#state !== 'open') return
    const { inFlight, client } = this.#sent.consumer
    if (inFlight.size > 0 && client.silenceMs(nowMs) >= STALL_MS) {
      const next = this.#cursor.buffer.ready.peek()
      if (next?.qos === 2 && this.#sent.isOmitted(next.packetId))
        this.outbox.push({ type: 'blocked', packetId: next.packetId })
      // The client may be waiting for a QoS 0 message, which goes first.
      const hasQos0 = this.#held !== null || this.#postponed?.hasUnqueued === true
      if (!hasQos0 || this.#qos0MayFollow(nowMs) < Number.POSITIVE_INFINITY) this.#sent.consumer.probe(nowMs)
      this.#sent.renewExemption()
    }
    if (this.#isPaused(nowMs) && !this.#cursor.isReading) this.#cursor.clear()
    this.outbox.wantsRun = true
  }

  #isPaused(nowMs: number): boolean {
    if (this.#sent.hasCredit() || this.#sent.consumer.client.silenceMs(nowMs) < thresholds.feedPausedMs) return false
    crossed('feedPausedMs')
    return true
  }

  // Acknowledging and trimming

  received(sequence: number): Proposal {
    return this.outbox.propose({ type: 'received', ...this.fence, sequence })
  }

  #receiptCompleted(proposal: Proposal, sequence: number, { error, response }: Outcome): void {
    // The client does not repeat its PUBREC, and would wait indefinitely.
    if (error !== null && this.#state !== 'closed') return this.outbox.push({ type: 'retry', proposal, error })
    if (response === 'conflict') this.lost('taken-over')
    else if (error === null) this.#sent.released(sequence)
    this.outbox.push({ type: 'receipt', proposal, error: response === 'conflict' ? conflict(this.#owner) : error })
  }

  acknowledge(sequence: number, nowMs: number, isSkipped: boolean): void {
    if (!this.#sent.acknowledge(sequence, nowMs, isSkipped)) return
    this.outbox.wantsTick = true
    if (this.#state === 'open') this.outbox.wantsRun = true
  }

  tick(nowMs: number): void {
    if (this.#state === 'awaiting-attach') this.resync(false)
    const trims = this.#lazySent?.trims
    if (trims?.state === 'failed') this.outbox.propose(trims.repeat())
    else if (trims?.state === 'idle' && trims.waiting > 0) this.#trim(nowMs)
    if (this.#state !== 'open' || !this.#lazySent?.needsExemption) return
    this.#sent.renewExemption()
    this.outbox.wantsRun = true
  }

  #windowSize(nowMs: number): number {
    const { storage, limit } = this.#sent.consumer
    const wanted = Math.max(FIRST_WINDOW, 2 * limit, storage.size(nowMs))
    if (wanted > thresholds.storageWindowMax && this.#backlog > thresholds.storageWindowMax) crossed('storageWindowMax')
    return Math.min(wanted, thresholds.storageWindowMax, reservableOf(this.#messagesMax))
  }

  #trim(nowMs: number): void {
    const { consumer, trims } = this.#sent
    let { window } = this.#cursor
    if (this.#state === 'open') {
      this.#width = this.#windowSize(nowMs)
      window += Math.max(0, this.#width - this.#cursor.reserved)
    }
    const command = trims.begin(this.fence, consumer.inFlight.keys().next().value ?? this.#cursor.next, window)
    command.lag = NO_LAG
    this.outbox.propose(command)
  }

  #trimCompleted(command: TrimCommand, { error, response, tookMs }: Outcome): void {
    const { consumer, trims } = this.#sent
    consumer.storage.committed(tookMs)
    if (trims.pending !== command) return
    if (error !== null && this.#state !== 'closed') {
      this.outbox.wantsTick = true
      return trims.fail()
    }
    this.#sent.trimmed()
    if (this.#state === 'closed') return
    if (response === 'conflict') return this.lost('taken-over')
    if (response === 'edited') return this.lost(response)
    if (typeof response === 'object' && response?.type === 'trimmed') {
      this.#cursor.extend(response.window ?? command.window, response.droppedTo)
      this.#messagesMax = response.messagesMax ?? this.#messagesMax
      this.#floor = command.floor
    }
    if (trims.waiting > 0) this.outbox.wantsTick = true
    this.outbox.push({ type: 'run' })
  }

  // Closing

  close(nowMs: number): void {
    if (this.#state === 'closed') return
    this.#end()
    // An earlier trim may still be in flight, which is harmless because a session's commands are applied in order.
    if (this.#lazySent !== null && this.#lazySent.trims.waiting > 0) this.#trim(nowMs)
  }

  lost(reason: LossReason): void {
    if (this.#state === 'closed') return
    this.#end()
    this.outbox.push({ type: 'lost', reason })
  }

  #end(): void {
    this.#become('closed')
    this.outbox.push({ type: 'closed', undelivered: this.#held?.messages ?? 0 })
    this.#held?.release(Number.POSITIVE_INFINITY, [])
    this.#postponed?.take(0, true)
    this.#batch = []
    this.#held = this.#postponed = null
    this.#cursor.clear()
  }

  #become(state: State): void {
    this.#state = transition(TRANSITIONS, this.#state, state)
  }
}

function isResult<Type extends string>(
  result: InboxQueryResult,
  type: Type,
): result is Extract<InboxQueryResult, { type: Type }> {
  return typeof result === 'object' && result !== null && 'type' in result && result.type === type
}

/** Counts a page of the queue that has ended at one of its limits. */
function countFullPage(values: readonly Uint8Array[]): void {
  if (values.length >= thresholds.feedPageEntries) crossed('feedPageEntries')
  let bytes = 0
  for (const value of values) bytes += value.length
  if (bytes >= thresholds.feedPageBytes) crossed('feedPageBytes')
}
