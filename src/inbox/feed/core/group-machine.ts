/**
 * Sends one client its share of the messages in one partition of a group's queue. The queue assigns entries ahead of the
 * client, up to the credit that each trim reports, and the machine returns those that the client will not reach soon.
 *
 *     assigned ─► fetched ─► batch ─► in flight ─► acknowledged ─► trimmed
 *
 * Invariants:
 * - Entries are sent in the order of their assignment. None is sent while it is in flight, except by `Attempts.repeat`.
 * - A QoS 2 entry, and every entry behind it, waits in the batch until its packet id is committed.
 * - An entry is trimmed only after it was acknowledged, has expired, or was sent at QoS 0.
 * - A silent or closed member holds no unsent entry. Their packet ids are freed with its next list, or when it closes.
 *
 * Hot path (benchmark: `consumers drain-group`): `assigned` and `acknowledge` allocate no effect.
 */

import { assert } from '../../../base/assert.ts'
import { BrokerError } from '../../../base/errors.ts'
import { BY_PUBLISHER, type OrderBy } from '../../../domain/group-order.ts'
import type { Message, QoS } from '../../../domain/message.ts'
import { crossed } from '../../../domain/thresholds.ts'
import type { DeclineReason, FeedEntry, SessionHandle } from '../../contract.ts'
import type { FailedDelivery, MemberFailCommand } from '../../dead-letters/store/types.ts'
import { conflict } from '../../errors.ts'
import { forMember } from '../../groups/store/group-entries.ts'
import type { Member, MemberOpenCommand, MemberTrimCommand, OpenedResponse } from '../../groups/store/types.ts'
import type { FailureReason } from '../../queue/store/failure-record.ts'
import { isOrderedGroup, isTransientMember, nameOf } from '../../store/schema.ts'
import type { Response } from '../../store/tables.ts'
import { NO_TIMEOUT } from './ack-timeout.ts'
import { Bindings } from './bindings.ts'
import type { Consumer } from './consumer.ts'
import { type LossReason, Outbox, type Proposal, type Timer } from './effects.ts'
import { FailureReports } from './failure-reports.ts'
import { Listing } from './listing.ts'
import {
  type FeedEnvironment,
  type FeedMachine,
  type FeedSettings,
  hasExpired,
  type Outcome,
  type Transitions,
  transition,
} from './machine.ts'
import { Attempts, HANDOVER_TIMEOUTS, type Overdue } from './member-attempts.ts'
import { MemberBatch } from './member-batch.ts'
import { Demand } from './member-demand.ts'

/** Maximum QoS 0 messages that are buffered for a member while it is opening. */
const EARLY_MAX = 1_024

type State =
  /** The member waits for the response to `member-open`. */
  | 'opening'
  | 'open'
  /** A stalled member of an ordered group has returned its read-ahead. It ignores assignments until it lists them again. */
  | 'parked'
  /** The client has exceeded `silenceMs`. Other members get its messages until it acknowledges one. */
  | 'silent'
  /** The connection has stopped consuming, but completes its deliveries in flight [MQTT-3.10.4-3]. */
  | 'left'
  /** The group or the session no longer knows this connection. */
  | 'lost'

const TRANSITIONS: Transitions<State> = {
  opening: ['open', 'left', 'lost'],
  open: ['parked', 'silent', 'left', 'lost'],
  parked: ['opening', 'silent', 'left', 'lost'],
  silent: ['opening', 'left', 'lost'],
  left: [],
  lost: [],
}

export type GroupEffect =
  /** The driver runs the machine, which resends the entries that have packet ids, and then calls `listed`. */
  | { type: 'opened'; response: OpenedResponse }
  /** The driver calls `bind` for as long as `needsPacketId` is true. */
  | { type: 'take-packet-ids' }
  | { type: 'free-packet-ids'; packetIds: number[] }
  | { type: 'denied'; entry: FeedEntry; reason: DeclineReason }
  | { type: 'timed-out'; count: number }
  /** The client must lose its deliveries that have timed out. */
  | { type: 'disconnect' }
  /** The driver calls `fallSilent` for all partitions. */
  | { type: 'silent'; held: number }
  /** The partition has ended, or does not list the member. */
  | { type: 'absent'; isUnexpected: boolean }
  /** A change in the number of departures that are not committed yet. */
  | { type: 'departing'; count: 1 | -1 }

export interface GroupMachineConfig {
  environment: FeedEnvironment
  key: Uint8Array
  owner: SessionHandle
  options: FeedSettings
  consumer: Consumer
  bindsPacketIds: boolean
  /** The machine of the partition from which this one was divided. Its entries up to `cut` are older, and go first. */
  parent: GroupMachine | null
  cut: number
}

export class GroupMachine implements FeedMachine<GroupEffect> {
  readonly outbox: Outbox<GroupEffect>
  readonly #config: GroupMachineConfig
  readonly #options: FeedSettings
  readonly #consumer: Consumer
  readonly #demand: Demand
  readonly #batch: MemberBatch
  readonly #reports: FailureReports
  readonly #listing: Listing
  readonly #bindings: Bindings
  #state: State = 'opening'
  /** The packet ids (0 for none) of the member's entries by sequence number, until their trim is committed. */
  readonly #assigned = new Map<number, number>()
  #acknowledged: number[] = []
  /** The number of `member-open` and `member-trim` commands in flight. */
  /** How many entries of the next trim were sent at QoS 0. */
  #sentAtQos0 = 0
  #proposals = 0
  /** Those of them that are trims without an acknowledgement. A silent client is not waiting for these. */
  #emptyTrims = 0
  /** QoS 2 messages whose PUBREC is being committed. Their successors' packet ids are committed at the same time. */
  #receiving = 0
  /** Whether the client has acknowledged a message since the `silence` timer started. */
  #hasAcknowledged = false
  /** The `member-open` commands in flight that no `member-timeout` follows in the log. */
  readonly #opens = new Set<Proposal>()
  /** The {@link orderBy} of the latest `member-open` command, or null before the first. */
  #openedOrder: OrderBy | undefined | null = null
  #openedTimeoutMs: number | undefined
  /** The `member-close` command of the state `left`. */
  #departure: Proposal | null = null
  /** Null unless the group is declared. */
  #attempts: Attempts | null = null

  constructor(config: GroupMachineConfig) {
    const { environment, options, consumer, key, parent } = config
    this.#config = config
    this.outbox = new Outbox(environment)
    this.#listing = new Listing(this.outbox)
    this.#bindings = new Bindings(this.outbox)
    this.#options = options
    this.#consumer = consumer
    this.#demand = new Demand(environment, options, consumer, this.#assigned)
    this.#reports = new FailureReports(this.outbox, key, parent === null ? null : parent.#reports)
    this.#batch = new MemberBatch(this.outbox, options.bytesMax, options.memory)
  }

  get state(): State {
    return this.#state
  }

  get isOnline(): boolean {
    return this.#state === 'open' || this.#state === 'parked'
  }

  get isClosed(): boolean {
    return this.#state === 'left' || this.#state === 'lost'
  }

  get acceptsQos0(): boolean {
    return this.isOnline || (this.#state === 'opening' && this.#batch.qos0.length < EARLY_MAX)
  }

  get needsPacketId(): boolean {
    return this.#bindings.needsId
  }

  /** What the group orders by, or undefined if it keeps no order. */
  get orderBy(): OrderBy | undefined {
    const { orderBy = BY_PUBLISHER, isListedOrdered } = this.#options
    if (isListedOrdered !== true && !isOrderedGroup(this.#config.key)) return undefined
    return orderBy
  }

  /** How long an ordering key waits for a member, or undefined if the group does not hand over keys. */
  get #handoverTimeoutMs(): number | undefined {
    if (this.orderBy === undefined) return undefined
    return this.#timeoutMs * (this.#options.declared === undefined ? 1 : HANDOVER_TIMEOUTS)
  }

  /** The group's timeout, whichever setting supplies it, or 0. */
  get #timeoutMs(): number {
    return this.#options.silenceMs || this.#options.ackTimeoutMs || 0
  }

  get #member(): Member {
    const { key, owner } = this.#config
    return { key, member: owner.inbox, connection: owner.connection }
  }

  get #isTransient(): boolean {
    return isTransientMember(this.#config.owner)
  }

  assertInvariants(): void {
    const { length } = this.#batch.entries
    const isOffline = this.isClosed || this.#state === 'silent'
    assert(!isOffline || length + this.#demand.window.fetched.length === 0, 'An offline member holds unsent entries')
    assert(this.#bindings.size <= length, 'An entry left the batch before its packet id was committed')
    assert(this.#proposals >= 0 && this.#receiving >= 0, 'A proposal completed twice')
    assert((this.#state === 'left') === (this.#departure !== null), 'A member left without notifying its group')
  }

  completed(proposal: Proposal, outcome: Outcome, nowMs: number): void {
    const { command, entry } = proposal
    switch (command.type) {
      case 'member-open':
        return this.#openCompleted(proposal, outcome, nowMs)
      case 'member-trim':
        return this.#trimCompleted(command, outcome, nowMs)
      case 'member-close':
      case 'member-timeout':
        return this.#closeCompleted(proposal, outcome, nowMs)
      case 'member-bind':
        if (command.released) this.#receiptCompleted(proposal, outcome)
        else if (entry !== undefined) this.#bindCompleted(proposal, command.packetId, outcome)
        return
      case 'member-fail':
        return this.#failCompleted(command, outcome, nowMs)
      case 'begin-pause':
        return this.#reports.decided(proposal, outcome)
      case 'member-decline':
        if (outcome.response === 'dropped') {
          this.outbox.push({
            type: 'denied',
            entry: entry!,
            reason: command.isTooLarge ? 'too-large' : 'not-authorized',
          })
        }
        // The entry may still be assigned to this member. The response to `member-open` lists it.
        if (outcome.error !== null) this.resync(nowMs)
    }
  }

  retry(proposal: Proposal, nowMs: number): void {
    const { command } = proposal
    switch (command.type) {
      case 'member-open':
        return this.resync(nowMs)
      case 'member-bind':
        return command.released ? this.#proposeReceipt(proposal, nowMs) : this.#bindings.retry(proposal)
      case 'member-close':
      case 'member-timeout':
        if (proposal === this.#departure) {
          const hasRejoined = this.#config.environment.isMember(nameOf(command.key), command.connection)
          this.outbox.push(hasRejoined ? { type: 'departing', count: -1 } : proposal)
        } else if (this.#state === 'silent') this.outbox.push(proposal)
    }
  }

  timeout(timer: Timer, nowMs: number): void {
    this.outbox.timerEnded(timer)
    if (timer === 'relist') return this.resync(nowMs)
    if (timer === 'pause') return this.#endPause(nowMs)
    if (!this.isOnline) return
    if (timer === 'check') this.#checkDemand(nowMs)
    else if (timer === 'silence') this.#checkSilence()
    else {
      crossed('groupQos0HoldMsMax')
      this.#batch.release(Number.POSITIVE_INFINITY)
    }
  }

  // Opening

  /** Marks the member as online and lists its entries: at the start, and whenever assignments may have been missed. */
  resync(nowMs: number): void {
    this.#proposeOpen(false, nowMs)
  }

  /** Repeats the registration of an online member, as after a second SUBSCRIBE, without listing its entries again. */
  rejoin(nowMs: number): void {
    this.#proposeOpen(this.isOnline && this.#demand.isReported, nowMs)
  }

  /** Repeats the registration if the group's order or its timeout has changed. */
  renew(nowMs: number): void {
    if (this.isClosed || this.#openedOrder === null) return
    if (this.#openedOrder === this.orderBy && this.#openedTimeoutMs === this.#handoverTimeoutMs) return
    this.rejoin(nowMs)
    this.#watchSilence()
  }

  #reopen(nowMs: number): void {
    this.#become('opening')
    this.resync(nowMs)
  }

  #proposeOpen(isUpToDate: boolean, nowMs: number): void {
    if (this.isClosed || this.#state === 'silent') return
    const { owner, environment } = this.#config
    // One entry is fetched ahead. Without a response to its first PUBACK, a client that uses Nagle's algorithm holds
    // the others for 40 ms.
    if (!isUpToDate) this.#demand.credit = Math.min(this.#demand.limit + 1, this.#wantedCredit(nowMs))
    const command: MemberOpenCommand = {
      type: 'member-open',
      ...this.#member,
      incarnation: owner.incarnation,
      attachment: owner.attachment ?? 0,
      node: environment.node,
      nodeIncarnation: environment.nodeIncarnation(),
      credit: this.#demand.credit,
    }
    const { orderBy } = this
    this.#openedOrder = orderBy
    if (this.#options.isListedOrdered) command.isListedOrdered = true
    if (orderBy) command.orderBy = orderBy
    const timeoutMs = (this.#openedTimeoutMs = this.#handoverTimeoutMs)
    const packetBytesMax = this.#options.packetLimit?.bytesMax ?? 0
    if (timeoutMs !== undefined) command.handover = { timeoutMs, packetBytesMax }
    if (isUpToDate) command.isUpToDate = true
    else {
      this.#listing.requested(command)
      const held = this.#heldByClient()
      if (held.length > 0) command.held = held
    }
    this.#proposals++
    this.#opens.add(this.outbox.propose(command))
  }

  /**
   * Returns the entries that are known to be both assigned to this member and at its client. Listing them again after
   * each change of leader would make every replica read the client's whole window.
   */
  #heldByClient(): number[] {
    const held: number[] = []
    if (!this.isOnline || !this.#demand.isReported) return held
    for (const [sequence, sentMs] of this.#consumer.inFlight) {
      if (sentMs !== NO_TIMEOUT && this.#assigned.has(sequence)) held.push(sequence)
    }
    return held
  }

  #openCompleted(proposal: Proposal, { error, response }: Outcome, nowMs: number): void {
    this.#proposals--
    const isCurrent = this.#opens.delete(proposal)
    if (this.isClosed) return
    if (error !== null) return this.outbox.push({ type: 'retry', proposal, error })
    if (typeof response === 'object' && response?.type === 'opened') this.#opened(proposal, response, isCurrent)
    else if (response === 'conflict') this.lost('taken-over', nowMs)
    else if (response === 'edited') this.lost(response, nowMs)
    else if (response === 'quota') this.lost('removed', nowMs)
    else {
      // The session must begin to rejoin before `closed` releases its CONNACK.
      this.outbox.push({ type: 'absent', isUnexpected: !this.#isTransient })
      this.#end('lost')
    }
  }

  #opened({ command }: Proposal, response: OpenedResponse, isCurrent: boolean): void {
    this.#listing.responded(command, response)
    if (!isCurrent) return
    this.#freeIds(this.#bindings.takeAbandoned(response.owed))
    if (this.#state === 'opening') this.#become('open')
    // Entries with a packet id go first, so that the connection reserves their ids before it allocates new ones.
    for (const entry of response.owed) {
      if (entry.packetId === 0 || this.#assigned.has(entry.sequence)) continue
      this.#assigned.set(entry.sequence, entry.packetId)
      this.#batch.entries.push(entry)
      this.#batch.taken(entry.sequence)
    }
    this.outbox.push({ type: 'opened', response })
  }

  /** Takes the remaining entries of an `opened` effect. */
  listed({ owed }: OpenedResponse, nowMs: number): void {
    if (!this.isOnline) return
    for (const entry of owed) this.#add(entry, nowMs)
    for (const { entry, atMs } of this.#listing.takeEarly()) {
      // If one of them requests another list, that covers the rest.
      if (!this.#listing.isPending) this.assigned(entry, atMs, nowMs)
    }
    this.#batch.release()
    this.#watchSilence()
    if (this.#acknowledged.length > 0) this.outbox.wantsTick = true
  }

  // Sending

  /** @param atMs the time of the log entry, or infinity if the assignment comes from another node */
  assigned(entry: FeedEntry, atMs: number, nowMs: number): void {
    if (this.isClosed) return
    const kind = this.#listing.classify(entry, atMs)
    if (kind === 'new') this.#add(entry, nowMs)
    else if (kind === 'ambiguous' && this.#state === 'open' && !this.#assigned.has(entry.sequence)) this.resync(nowMs)
  }

  #add(entry: FeedEntry, nowMs: number): void {
    const { sequence } = entry
    if (this.#state !== 'open' || this.#assigned.has(sequence)) return
    this.#assigned.set(sequence, 0)
    const { inFlight } = this.#consumer
    // An entry that timed out can come back to the client that still has it.
    if (inFlight.has(sequence)) inFlight.set(sequence, nowMs)
    else this.#demand.window.add(this.#adapt(entry))
  }

  addQos0(entry: FeedEntry, after: number): void {
    this.#batch.qos0.add(this.#adapt(entry), after)
    if (this.isOnline) this.#batch.release()
    this.outbox.wantsRun = true
  }

  #adapt(entry: FeedEntry): FeedEntry {
    const options = this.#options.subscription?.()
    return options === undefined ? entry : forMember(entry, { options })
  }

  send(nowMs: number, clusterMs: number): boolean {
    const consumer = this.#consumer
    if (this.#state === 'parked' && consumer.held < this.#demand.limit) this.#reopen(nowMs)
    if (!this.isOnline) return false
    this.#fillBatch(nowMs, clusterMs)
    const attempts = this.#attempts ?? this.#followDeclaration(nowMs)
    const credit = this.#demand.isReported ? this.#options.credit : Number.POSITIVE_INFINITY
    // During an isolation, every partition fills its batch for the same free places in the window.
    const limit = attempts === null ? credit : Math.min(credit - attempts.lostPlaces, this.#demand.limit)
    let count = 0
    for (const entry of this.#batch.entries) {
      // A resent entry does not wait here, because the connection must reserve its packet id.
      if (this.#bindings.has(entry) || (entry.qos > 0 && !entry.dup && consumer.held >= limit)) break
      // A permission can be revoked while a job waits in the batch, and the connection would then drop the job.
      if (attempts !== null && entry.sequence > 0 && entry.qos < 2 && this.#decline(entry, nowMs)) {
        this.#batch.entries.splice(count, 1)
        this.outbox.wantsRun = true
        break
      }
      const sentMs = attempts === null ? nowMs : attempts.send(entry, nowMs)
      if (sentMs === null) break
      if (entry.qos > 0) consumer.sent(entry.sequence, entry.qos === 1 ? sentMs : NO_TIMEOUT, nowMs)
      else if (entry.sequence > 0) {
        this.#sentAtQos0++
        this.#skip(entry.sequence, nowMs)
      }
      count++
    }
    if (count === 0) return false
    this.#watchSilence()
    this.outbox.push({ type: 'deliver', entries: this.#batch.entries.splice(0, count) })
    return true
  }

  /** Whether an ancestor has an unsent entry that is older than those of this partition. */
  get #waitsForParent(): boolean {
    const { parent, cut } = this.#config
    if (parent === null) return false
    const next = parent.#batch.entries[0] ?? parent.#demand.window.fetched.peek()
    return (next !== undefined && next.sequence > 0 && next.sequence <= cut) || parent.#waitsForParent
  }

  /** Moves fetched entries into the batch, as far as the client's window allows. */
  #fillBatch(nowMs: number, clusterMs: number): void {
    const { fetched } = this.#demand.window
    const { held } = this.#consumer
    const free = this.#waitsForParent ? 0 : this.#demand.limit - held
    for (let next = fetched.peek(); next !== undefined; next = fetched.peek()) {
      if (this.#batch.entries.length >= free + (next.qos === 2 ? this.#receiving : 0)) break
      this.#take(fetched.shift().entry, nowMs, clusterMs)
    }
    // QoS 0 messages do not wait for a client whose Receive Maximum is exhausted.
    if (fetched.length > 0 && held >= this.#options.credit) this.#batch.release(Number.POSITIVE_INFINITY)
    else this.#batch.release()
  }

  #take(entry: FeedEntry, nowMs: number, clusterMs: number): void {
    const { sequence } = entry
    // This also covers a member that subscribed at QoS 0 before the group required acknowledgements.
    if (entry.qos === 0 && this.#options.declared?.requireAcks) entry.qos = 1
    this.#batch.release(sequence - 1)
    this.#batch.taken(sequence)
    if (hasExpired(entry.message, clusterMs)) {
      this.outbox.push({ type: 'expired', count: 1 })
      this.#skip(sequence, nowMs)
    } else if (!this.#decline(entry, nowMs)) {
      this.#batch.entries.push(entry)
      if (entry.qos === 2 && this.#config.bindsPacketIds) {
        if (!this.#bindings.needsId) this.outbox.push({ type: 'take-packet-ids' })
        this.#bindings.add(entry)
      } else this.#assigned.set(sequence, entry.packetId)
    }
  }

  /** Passes the entry to another member if this one cannot take it. Returns true if it did. */
  #decline(entry: FeedEntry, nowMs: number): boolean {
    const { message, qos, sequence } = entry
    const reason = message === null ? null : this.declineReason(message, qos)
    if (reason === null) return false
    const isTooLarge = reason === 'too-large'
    const extension = { keepsDeclined: true }
    const command = {
      type: 'member-decline',
      ...this.#member,
      sequence,
      extension,
      ...(isTooLarge && { isTooLarge }),
    } as const
    this.outbox.propose(command, entry)
    this.#assigned.delete(sequence)
    this.#consumer.storage.consumed(1, nowMs)
    // A member that declines everything acknowledges nothing, so no other trim would raise its credit.
    if (this.#wantedCredit(nowMs) > 2 * this.#demand.credit) this.#trim(nowMs)
    return true
  }

  declineReason(message: Message, qos: QoS): DeclineReason | null {
    if (this.#options.mayReceive?.(message.topic) === false) return 'not-authorized'
    return this.#options.packetLimit?.fits(message, qos) === false ? 'too-large' : null
  }

  #skip(sequence: number, nowMs: number): void {
    this.#consumer.storage.consumed(1, nowMs)
    this.#queueForTrim(sequence)
  }

  // QoS 2

  bind(packetId: number): void {
    this.#bindings.bind(this.#member, packetId)
  }

  #bindCompleted(proposal: Proposal, packetId: number, { error, response }: Outcome): void {
    const entry = proposal.entry!
    if (!this.#bindings.has(entry)) return
    if (error !== null) return this.#bindings.failed(proposal, error)
    if (response === 'done') {
      entry.packetId = packetId
      this.#assigned.set(entry.sequence, packetId)
    } else {
      this.#batch.entries.splice(this.#batch.entries.indexOf(entry), 1)
      this.#freeIds([packetId])
      this.#assigned.delete(entry.sequence)
    }
    this.#bindings.settled(proposal)
    this.outbox.wantsRun = true
  }

  received(sequence: number, packetId: number, nowMs: number): Proposal {
    const command = { type: 'member-bind', ...this.#member, sequence, packetId, released: true } as const
    const proposal: Proposal = { type: 'propose', command }
    this.#proposeReceipt(proposal, nowMs)
    return proposal
  }

  #proposeReceipt(proposal: Proposal, nowMs: number): void {
    if (this.#state === 'left') return this.outbox.push({ type: 'receipt', proposal, error: null })
    this.recordActivity(nowMs)
    this.#receiving++
    this.outbox.wantsRun = true
    this.outbox.push(proposal)
  }

  #receiptCompleted(proposal: Proposal, { error, response }: Outcome): void {
    this.#receiving--
    if (error !== null && !this.isClosed) return this.outbox.push({ type: 'retry', proposal, error })
    // A clean session needs no record of its PUBREC, because the entry is deleted when the member leaves.
    const failure = response === 'conflict' && !this.#isTransient ? conflict(this.#config.owner) : error
    // The group also refuses a silent member until it has opened again. If it was taken over, that command shows it.
    if (failure !== null && !this.isOnline && !this.isClosed)
      this.outbox.push({ type: 'retry', proposal, error: failure })
    else this.outbox.push({ type: 'receipt', proposal, error: this.#state === 'left' ? null : failure })
  }

  // Trimming

  acknowledge(sequence: number, nowMs: number, isSkipped: boolean): void {
    const sentMs = this.#consumer.acknowledged(sequence, nowMs, isSkipped)
    const isKnown = this.#attempts?.acknowledged(sequence, sentMs, isSkipped, nowMs) ?? sentMs !== undefined
    if (!isKnown) return
    if (sentMs === undefined) this.#cancelRedelivery(sequence)
    else this.#demand.ackTimeout.acknowledged(sentMs)
    this.recordActivity(nowMs)
    if (this.isClosed) return this.#free([sequence])
    // An entry that has timed out is deleted too. Otherwise a job that takes longer than the timeout would never end.
    if (!this.#assigned.has(sequence)) this.#assigned.set(sequence, 0)
    this.#queueForTrim(sequence)
    this.outbox.wantsRun = true
    if (this.#attempts === null) return
    if (!isSkipped) this.#reports.hasSucceeded = true
    this.#expelIfCopiesRemain(sequence)
  }

  #queueForTrim(sequence: number): void {
    this.#acknowledged.push(sequence)
    this.outbox.wantsTick = true
  }

  replenish(nowMs: number): void {
    if (!this.isOnline) return
    if (this.#demand.isTrimDue(this.#acknowledged.length)) this.#trim(nowMs)
    const delayMs = this.outbox.isRunning('check') ? null : this.#demand.checkInMs(nowMs)
    if (delayMs !== null) this.outbox.startTimer('check', delayMs)
  }

  tick(nowMs: number): void {
    if (this.#acknowledged.length > 0 && this.isOnline) this.#trim(nowMs)
  }

  #wantedCredit(nowMs: number): number {
    return this.#state === 'parked' || this.isClosed || this.outbox.isRunning('pause') ? 0 : this.#demand.wanted(nowMs)
  }

  /** Reports a change of the client's speed that no acknowledgement has shown, and returns entries to the group. */
  #checkDemand(nowMs: number): void {
    const demand = this.#demand
    this.outbox.wantsRun = true
    this.#consumer.probe(nowMs)
    const isOrdered = this.orderBy !== undefined
    const attempts = this.#followDeclaration(nowMs)
    const failed = attempts?.takeOverdue(isOrdered, this.#options.credit, nowMs)
    if (failed) return this.#timedOut(failed, nowMs)
    const overdue =
      isOrdered || attempts !== null ? [] : demand.ackTimeout.takeOverdue(this.#options.ackTimeoutMs ?? 0, nowMs)
    if (overdue.length > 0) {
      this.outbox.push({ type: 'timed-out', count: overdue.length })
      // The credit is 0 for a moment, so that other members get these entries.
      return this.#trim(nowMs, overdue, 0)
    }
    if (this.#proposals > 0) return
    // Entries return only once the group has stopped assigning more, which would overtake them.
    const mayReturn = demand.credit <= this.#assigned.size && !(isOrdered && this.#batch.entries.length > 0)
    const surplus = mayReturn ? demand.window.takeSurplus(nowMs, isOrdered) : []
    if (isOrdered && surplus.length > 0 && this.#state === 'open') this.#become('parked')
    const hasChanged = demand.hasChanged(this.#wantedCredit(nowMs), isOrdered, nowMs)
    if (surplus.length > 0 || hasChanged || demand.needsLoad(nowMs)) this.#trim(nowMs, surplus)
  }

  #trim(nowMs: number, returned: readonly number[] = [], credit?: number): void {
    // The group's order can change without a notice to this feed.
    this.renew(nowMs)
    const command: MemberTrimCommand = { type: 'member-trim', ...this.#member, sequences: this.#acknowledged }
    this.#acknowledged = []
    if (this.#sentAtQos0 > 0) command.extension = { sentAtQos0: this.#sentAtQos0 }
    this.#sentAtQos0 = 0
    if (command.sequences.length === 0) this.#emptyTrims++
    for (const sequence of returned) this.#assigned.delete(sequence)
    if (this.#demand.isReported) {
      const isOrdered = this.orderBy !== undefined
      command.demand = this.#demand.report(credit ?? this.#wantedCredit(nowMs), returned, isOrdered, nowMs)
    }
    this.#proposals++
    this.outbox.propose(command)
  }

  #trimCompleted(
    { sequences, demand, extension }: MemberTrimCommand,
    { error, response, tookMs }: Outcome,
    nowMs: number,
  ): void {
    this.#proposals--
    if (sequences.length === 0) this.#emptyTrims--
    this.#consumer.storage.committed(tookMs)
    if (typeof response === 'object' && response?.type === 'member-trimmed') {
      this.#consumer.loadReported(response.load)
      this.#reports.trimmed(response.hasPause === true, nowMs)
    }
    if (error !== null && !this.isClosed) {
      this.#demand.invalidate()
      this.outbox.wantsRun = true
      // The returned entries may still be assigned to this member. The response to `member-open` lists them.
      if (demand !== undefined && demand.returned.length > 0) this.resync(nowMs)
      for (const sequence of sequences) this.#queueForTrim(sequence)
      this.#sentAtQos0 += extension?.sentAtQos0 ?? 0
      return
    }
    if (response === 'edited') return this.lost(response, nowMs)
    if (response !== 'conflict' || this.#isTransient) this.#free(sequences)
    if (response === 'conflict') this.lost('taken-over', nowMs)
    else this.#reportIfEnded(response)
  }

  #free(sequences: readonly number[]): void {
    const packetIds: number[] = []
    for (const sequence of sequences) {
      const packetId = this.#assigned.get(sequence) ?? 0
      this.#assigned.delete(sequence)
      if (packetId > 0) packetIds.push(packetId)
    }
    this.#freeIds(packetIds)
  }

  #freeIds(packetIds: number[]): void {
    if (packetIds.length > 0) this.outbox.push({ type: 'free-packet-ids', packetIds })
  }

  // Failures in a declared group

  #followDeclaration(nowMs: number): Attempts | null {
    const { declared } = this.#options
    const worker = declared && this.#options.worker
    if (worker === undefined) return this.#attempts
    this.#attempts ??= new Attempts(worker.isolation, this.#consumer, nowMs)
    this.#attempts.timeoutMs = this.#timeoutMs
    return this.#attempts
  }

  /** Handles a PUBACK with an error code. No other member may get the message [MQTT-4.8.2-6]. */
  reject(sequence: number, nowMs: number): void {
    if (this.#attempts === null) return this.acknowledge(sequence, nowMs, false)
    const sentMs = this.#consumer.acknowledged(sequence, nowMs, false)
    if (!this.#attempts.acknowledged(sequence, sentMs, false, nowMs) || this.isClosed) return
    this.recordActivity(nowMs)
    if (sentMs !== undefined)
      this.#fail('rejected', [
        { sequence, earlier: 0, ageMs: 0, wasIsolated: false, hasStalled: false, isSingledOut: false },
      ])
    this.outbox.wantsRun = true
    this.#expelIfCopiesRemain(sequence)
  }

  /** A silent member pauses until it acknowledges or the timeout has passed again, unless it is the only one. */
  #timedOut(overdue: Overdue, nowMs: number): void {
    if (overdue.action === 'disconnect') return this.#expel()
    this.tick(nowMs)
    if (overdue.action === 'keep') return this.#fail('ack-timeout', overdue.deliveries, true)
    this.outbox.push({ type: 'timed-out', count: overdue.deliveries.length })
    this.#fail('ack-timeout', overdue.deliveries)
    this.#demand.credit = 0
    if (overdue.isSilent) this.outbox.startTimer('pause', this.#timeoutMs)
  }

  #repeat(sequence: number, isRecorded: boolean, nowMs: number): void {
    const entry = this.#attempts!.repeat(sequence, isRecorded, this.#options.credit, nowMs)
    if (entry !== null) this.outbox.push({ type: 'deliver', entries: [entry] })
  }

  /** The client would run its further copies of a finished job after the later jobs of that key. */
  #expelIfCopiesRemain(sequence: number): void {
    if (this.#attempts!.hasCopies(sequence) && this.orderBy !== undefined) this.#expel()
  }

  #expel(): void {
    this.#options.worker!.isolation.isExpelled = true
    this.outbox.push({ type: 'timed-out', count: this.#consumer.held })
    this.outbox.push({ type: 'disconnect' })
  }

  #fail(reason: FailureReason, deliveries: FailedDelivery[], keepsAssigned = false): void {
    if (deliveries.length === 0) return
    const command: MemberFailCommand = { type: 'member-fail', ...this.#member, reason, deliveries }
    if (keepsAssigned) command.extension = { keepsAssigned }
    else for (const { sequence } of deliveries) this.#assigned.delete(sequence)
    this.#reports.fail(command, this.#attempts!.isLastAttempt(deliveries, this.#options.declared?.attemptsMax ?? 0))
  }

  /** The command is not repeated. Entries that are still assigned are listed, and then sent again. */
  #failCompleted({ deliveries, extension }: MemberFailCommand, { response }: Outcome, nowMs: number): void {
    const failed = typeof response === 'object' && response?.type === 'failed' ? response : null
    if (extension?.keepsAssigned) {
      const { sequence } = deliveries[0]!
      if (!this.isOnline || !this.#consumer.inFlight.has(sequence)) return
      if (response !== 'dropped') return this.#repeat(sequence, failed !== null, nowMs)
      this.#assigned.delete(sequence)
      this.#attempts!.abandon(sequence)
      this.outbox.wantsRun = true
      return
    }
    if (!failed?.isComplete) this.resync(nowMs)
    if (!failed?.hasOthers && this.outbox.isRunning('pause')) this.#endPause(nowMs)
  }

  #endPause(nowMs: number): void {
    this.outbox.stopTimer('pause')
    if (this.#state === 'silent') this.#reopen(nowMs)
  }

  /** The client has acknowledged an entry after its timeout. */
  #cancelRedelivery(sequence: number): void {
    const at = this.#batch.entries.findIndex((entry) => entry.sequence === sequence && entry.qos === 1)
    if (at >= 0) this.#batch.entries.splice(at, 1)
  }

  // Silence

  /** In an ordered group, a client that has stopped acknowledging would hold up its keys indefinitely. */
  #watchSilence(): void {
    if (this.#consumer.inFlight.size === 0 || this.outbox.isRunning('silence')) return
    const { silenceMs = 0 } = this.#options
    if (silenceMs === 0) return
    this.#hasAcknowledged = false
    this.outbox.startTimer('silence', silenceMs)
  }

  #checkSilence(): void {
    if (this.#consumer.inFlight.size === 0 || this.#options.silenceMs === 0) return
    const awaitsCommit = this.#bindings.size + this.#acknowledged.length + this.#proposals > this.#emptyTrims
    const isSilent = !this.#hasAcknowledged && !awaitsCommit && !this.#attempts?.handlesSilence
    this.#watchSilence()
    if (isSilent) this.outbox.push({ type: 'silent', held: this.#consumer.held })
  }

  fallSilent(): void {
    if (!this.isOnline) return
    this.#become('silent')
    this.outbox.stopTimer('silence')
    this.#demand.invalidate()
    this.#unbindUnsent()
    this.#dropUnsent()
    this.#opens.clear()
    this.outbox.propose({ type: 'member-timeout', ...this.#member, extension: { staysConnected: true } })
  }

  /** Records that the client has acknowledged a message of any partition. A silent member then rejoins. */
  recordActivity(nowMs: number): void {
    this.#hasAcknowledged = true
    this.#endPause(nowMs)
  }

  // Closing

  /** Leaves the group. The command is retried until it is committed, or until the connection has joined again. */
  close(nowMs: number): void {
    if (this.isClosed) return
    const attempts = this.#attempts
    const isExpelled = attempts !== null && this.#options.worker!.isolation.isExpelled
    const isLost = attempts !== null && this.#options.worker!.isLost
    const failed = isExpelled ? attempts.expelled(nowMs) : isLost ? attempts.lost(nowMs) : []
    this.#unbindUnsent()
    this.#end('left')
    if (this.#acknowledged.length > 0) this.#trim(nowMs)
    this.#fail(isExpelled ? 'ack-timeout' : 'connection-lost', failed)
    this.outbox.push({ type: 'departing', count: 1 })
    this.#departure = { type: 'propose', command: { type: 'member-close', ...this.#member } }
    this.#reports.depart(this.#departure)
  }

  lost(reason: LossReason, nowMs: number): void {
    if (this.isClosed) return
    // A clean session stays connected, so its messages in flight can complete.
    if (this.#isTransient && reason !== 'closed') this.close(nowMs)
    else this.#end('lost')
    this.outbox.push({ type: 'lost', reason })
  }

  #closeCompleted(proposal: Proposal, { error, response }: Outcome, nowMs: number): void {
    if (proposal === this.#departure) {
      this.#reportIfEnded(response)
      const isFinal = error === null || (error instanceof BrokerError && error.code === 'CLOSED')
      this.outbox.push(isFinal ? { type: 'departing', count: -1 } : { type: 'retry', proposal, error })
    } else if (error !== null && this.#state === 'silent') this.outbox.push({ type: 'retry', proposal, error })
    // The group refuses the timeout of a clean member that no other could replace.
    else if (response === 'conflict' && this.#state === 'silent') this.#reopen(nowMs)
  }

  #reportIfEnded(response: Response | null): void {
    if (typeof response === 'object' && response?.type === 'left')
      this.outbox.push({ type: 'absent', isUnexpected: false })
  }

  /** Removes the packet ids of unsent QoS 2 entries, which would tie them to this member. */
  #unbindUnsent(): void {
    for (const { qos, dup, sequence } of this.#batch.entries) {
      if (qos !== 2 || dup) continue
      this.outbox.propose({ type: 'member-bind', ...this.#member, sequence, packetId: 0, released: false })
    }
  }

  #dropUnsent(): void {
    this.#bindings.abandon(this.#batch.entries)
    this.#attempts?.wentOffline(this.isClosed)
    for (const { sequence } of this.#batch.entries.splice(0)) this.#assigned.delete(sequence)
    for (const sequence of this.#demand.window.fetched.truncate(0)) this.#assigned.delete(sequence)
  }

  #end(state: 'left' | 'lost'): void {
    this.#become(state)
    this.#dropUnsent()
    this.#freeIds(this.#bindings.takeAbandoned([]))
    this.outbox.push({ type: 'closed', undelivered: this.#batch.qos0.length })
    this.#batch.qos0.release(Number.POSITIVE_INFINITY, [])
  }

  #become(state: State): void {
    this.#state = transition(TRANSITIONS, this.#state, state)
  }
}
