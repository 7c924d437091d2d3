import { assert } from '../../../base/assert.ts'
import type { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { type Random, systemRandom } from '../../../base/time/clock.ts'
import type { MatchedGroup, MatchedInbox, TopicEntry, UnlistedSessions } from '../../../dist/index.ts'
import { orderOf } from '../../../domain/group-order.ts'
import type { GroupSettings } from '../../../domain/group-settings.ts'
import type { InboxId, TenantId } from '../../../domain/ids.ts'
import type { Message, QoS } from '../../../domain/message.ts'
import { QueueFull } from '../../../domain/refusals.ts'
import type { EventBus } from '../../../events/index.ts'
import { type Allowance, type Inbox, type InsertTarget, ownerNameOf } from '../../../inbox/index.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import type { TenantTraffic } from '../../metrics/tenant-metrics.ts'
import type { LiveBarrier } from '../../outbound/live-barrier.ts'
import type { BroadcastMessage } from '../broadcast/broadcast.ts'
import type { BroadcastParts, SessionBroadcasts } from '../broadcast/session-broadcasts.ts'
import { addCopyTargets, countCopies } from '../clean/copies.ts'
import type { DeliveryReceipts } from '../clean/remote-route.ts'
import { GroupDelivery } from '../groups/shared-delivery.ts'
import { hasOverlap } from '../lookup/fanout.ts'
import { queueExcess, queueQuotaError } from '../lookup/fanout-limits.ts'
import type { Topics, TopicsParts } from '../lookup/topics.ts'
import { Publication } from '../publication.ts'
import type { DedupKey, PublishCompletion } from '../publish-completion.ts'
import type { Receiver } from '../rows.ts'
import { removeStaleRoutes, reportUndelivered } from '../undelivered.ts'
import type { CurrentLimits } from './current-limits.ts'
import { isLargeFanout, ListedSessions } from './listed-sessions.ts'

const late = new Publication()

/**
 * Each topic caches a list of the persistent sessions that receive it. This is the estimated memory of one entry in
 * that list, in bytes.
 */
const INSERT_BYTES = 80

/** Maximum full queues that one publish makes this node watch. One is enough to stop its topic, and a broadcast may find a million. */
const WATCHED_MAX = 16

export interface SessionReceiverParts extends TopicsParts, Omit<BroadcastParts, 'dist' | 'inbox'> {
  inbox: Inbox
  traffic: TenantTraffic
  /** Lets a publisher's acknowledgement wait until other nodes confirm that they have received the message. */
  receipts: DeliveryReceipts
  /** Picks the member of a shared subscription that gets a message, when its members are on several nodes. */
  random?: Random
  log: Logger
  events: Pick<EventBus, 'drop' | 'enabled' | 'report'>
}

interface Stage {
  readonly topics: Topics
  readonly limits: CurrentLimits
  readonly liveBarrier: LiveBarrier
  readonly broadcasts: SessionBroadcasts
}

/** The part of `persistentSessionBytesMax` by which wills may exceed it. It is above the quota's inaccuracy of a tenth. */
const WILL_RESERVE = 0.25

/** The routes from which the targets of an insert were made. */
type Routes = Pick<TopicEntry, 'inboxes' | 'groups'> & { isSlice?: true }

/** Delivers messages to persistent sessions and shared subscriptions. */
export class SessionReceiver implements Receiver {
  readonly isQueue = true
  readonly storage = { quota: 'persistentSessionBytes', bytes: this.#queuedBytes.bind(this) } as const
  readonly #parts: SessionReceiverParts
  readonly #topics: Topics
  readonly #groups: GroupDelivery
  readonly #limits: CurrentLimits
  readonly #liveBarrier: LiveBarrier
  readonly #broadcasts: SessionBroadcasts
  readonly #slices = new WeakMap<readonly MatchedInbox[], { kind: string; targets: readonly InsertTarget[] }>()

  constructor(parts: SessionReceiverParts, { topics, limits, liveBarrier, broadcasts }: Stage) {
    this.#broadcasts = broadcasts
    this.#liveBarrier = liveBarrier
    this.#parts = parts
    this.#topics = topics
    this.#limits = limits
    const { table, node, settings, receipts, others, random = systemRandom } = parts
    this.#groups = new GroupDelivery({ table, node, settings, others, random, receipts })
  }

  #queuedBytes(tenant: TenantId, publication: Publication, entry: TopicEntry): number {
    if (publication.qos === 0) return 0
    const targets = this.#sharedTargets(tenant, publication, entry) ?? this.#ownTargets(tenant, publication, entry)
    const sessions = this.#storedCopies(tenant, targets)
    const groups = entry.groups.filter(({ members }) => members.some(({ kind }) => kind === 'inbox'))
    return (sessions + this.#storing(tenant, entry.unlisted) + groups.length) * publication.payloadBytes
  }

  #storedCopies(tenant: TenantId, targets: readonly InsertTarget[]): number {
    const { queueQos0 } = this.#parts.settings.of(tenant)
    const isStored = ({ qos }: InsertTarget) => qos > 0 || queueQos0
    return countCopies(targets.every(isStored) ? targets : targets.filter(isStored))
  }

  /** Counts the sessions that store a broadcast at QoS 1 or 2. */
  #storing(tenant: TenantId, unlisted: UnlistedSessions | null): number {
    return unlisted?.count(this.#parts.settings.of(tenant).queueQos0 ? 0 : 1) ?? 0
  }

  /** Decides whether a message fits the tenant's quota, unless that was decided for it and its outputs together. */
  #fits(tenant: TenantId, publication: Publication, entry: TopicEntry, completion: PublishCompletion): boolean {
    const decided = completion.fits?.persistentSessionBytes
    if (decided !== undefined || publication.qos === 0) return decided ?? true
    const total = this.#parts.table.quotas.of(tenant).totals.persistentSessionBytes
    // Without a limit, only the throttle plugin can refuse.
    if (total.limit === Infinity && total.hasCapacity(0)) return true
    const bytes = this.#queuedBytes(tenant, publication, entry)
    if (bytes > 0 && !total.fits(bytes)) return false
    completion.fits ??= {}
    completion.fits.persistentSessionBytes = true
    return true
  }

  /**
   * Refuses a QoS 1 or 2 publish that exceeds the tenant's quota, or that is for a queue that has the drop policy `refuse`
   * and is known to be full.
   */
  refusal(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    completion: PublishCompletion,
  ): BrokerError | null {
    if (completion.isRefusable && !this.#fits(tenant, publication, entry, completion)) {
      this.#parts.events.drop('quota', tenant, publication.publisher, publication.topic, publication.qos)
      return queueQuotaError(tenant)
    }
    const { fullQueues } = this.#parts.inbox
    if (publication.qos === 0 || !fullQueues.watches(tenant) || !completion.hasPublisher) return null
    const { whenFull } = completion.context
    const { unlisted } = entry
    const stopped = unlisted && fullQueues.tenantRefusal(tenant)
    if (stopped && unlisted.count(1) > 0) return stopped
    const watched = unlisted && fullQueues.watched(tenant).flatMap((inbox) => unlisted.find(inbox) ?? [])
    // Asking a queue hastens its next probe, so a publish that will wait asks all of them.
    let awaited: QueueFull | null = null
    for (const matched of watched ?? entry.inboxes) {
      const qos = matched.noLocal ? toInsertTarget(matched, publication)?.qos : matched.qos
      const refusal = qos ? fullQueues.refusal({ tenant, inbox: matched.inbox }, whenFull) : null
      if (refusal?.wait === null) return refusal
      awaited ??= refusal
    }
    if (awaited !== null) return awaited
    for (const { members } of entry.groups) {
      for (const member of members) {
        const refusal = member.kind === 'inbox' ? fullQueues.refusal({ tenant, inbox: member.inbox }, whenFull) : null
        if (refusal !== null) return refusal
      }
    }
    return null
  }

  /** Delivers a message to one of the shared subscriptions in `entry`, and to no other receiver. */
  deliverToGroup(
    tenant: TenantId,
    publication: Publication,
    entry: TopicEntry,
    group: MatchedGroup,
    completion: PublishCompletion,
  ): void {
    if (this.#groups.deliver(tenant, publication, group, () => completion.expect()) !== 'inbox') return
    this.#insert(tenant, publication, [this.#groupTarget(tenant, group, publication)], entry, completion, 'any')
  }

  deliver(tenant: TenantId, publication: Publication, entry: TopicEntry, completion: PublishCompletion): void {
    const isLarge = isLargeFanout(entry, publication.contentBytes) && this.#isStored(tenant, publication)
    let targets = isLarge ? null : this.#sharedTargets(tenant, publication, entry)
    if (targets === null) {
      const own = isLarge ? [] : this.#ownTargets(tenant, publication, entry)
      for (const group of entry.groups) {
        const outcome = this.#groups.deliver(tenant, publication, group, () => completion.expect())
        if (outcome === 'taken') completion.matched++
        else if (outcome === 'inbox') own.push(this.#groupTarget(tenant, group, publication))
      }
      targets = publication.qos === 0 && own.some(isDeclared) ? this.#withinQuota(tenant, publication, own) : own
    }
    completion.matched += targets.length
    if (targets.length > 0)
      this.#insert(tenant, publication, targets, entry, completion, allowanceOf(publication, completion))
    const sessions = isLarge ? ListedSessions.of(entry.inboxes) : entry.unlisted
    if (sessions) this.#broadcast(tenant, publication, sessions, completion)
  }

  #isStored(tenant: TenantId, { qos }: Publication): boolean {
    return qos > 0 || this.#parts.settings.of(tenant).queueQos0
  }

  /** Starts a broadcast. It is charged in full and reserves its storage now, and each slice takes over its part of that. */
  #broadcast(tenant: TenantId, source: Publication, unlisted: UnlistedSessions, completion: PublishCompletion): void {
    const message = source.message()
    const publication = new Publication()
    publication.fromMessage(message)
    publication.identity = source.identity
    const { dedup } = completion
    const { payloadBytes, qos, topic, publisher } = publication
    const allowance = allowanceOf(publication, completion)
    const use = this.#parts.table.quotas.of(tenant)
    const total = use.totals.persistentSessionBytes
    const isLimited = qos > 0 && total.limit !== Infinity
    const bytes = isLimited ? this.#storing(tenant, unlisted) * payloadBytes : 0
    const fits = qos === 0 || (completion.fits?.persistentSessionBytes ?? total.fits(bytes))
    const settle = completion.holding(payloadBytes)
    completion.matched += unlisted.subscriptions
    if (!fits && !mayRetry(allowance, completion, bytes, total.limit)) {
      this.#parts.events.drop('quota', tenant, publisher, topic, qos)
      return void settle(queueQuotaError(tenant))
    }
    let reserved = fits ? bytes : 0
    let unfinished = unlisted.subscriptions
    const release = (amount: number) => {
      reserved -= amount
      if (amount > 0) total.reserve(-amount)
    }
    if (reserved > 0) total.reserve(reserved)
    const rate = use.rates.persistentFanoutBytesPerSecond
    // Counting the sessions of overlapping filters takes a pass over them, which only a limit is worth.
    let prepaid = rate.limit === Infinity ? 0 : unlisted.count(0) * payloadBytes
    use.charge(rate, prepaid)
    const delivered = message.retain ? this.#liveBarrier.begin(tenant, 'broadcast') : null
    const own: BroadcastMessage = {
      topic,
      sessions: unlisted,
      needsLease: qos > 0,
      isStored: this.#isStored(tenant, publication),
      bytes: publication.contentBytes,
      send: (inboxes, done) => {
        const deletion = this.#topics.deletion(tenant)
        if (deletion !== null) return done(deletion)
        release(Math.min(reserved, inboxes.length * payloadBytes))
        const targets = this.#sliceTargets(tenant, publication, inboxes)
        const cost = countCopies(targets) * payloadBytes
        if (cost > prepaid) use.charge(rate, cost - prepaid)
        prepaid = Math.max(0, prepaid - cost)
        const slice = completion.slice(dedup, fits, (error) => {
          if (error === null) unfinished -= inboxes.length
          done(error)
        })
        if (targets.length > 0)
          this.#insert(tenant, publication, targets, { inboxes, groups: [], isSlice: true }, slice, allowance)
        slice.close()
      },
      ended: (error) => {
        release(reserved)
        delivered?.()
        const publisherWaits = settle(error)
        if (error !== null)
          reportUndelivered(this.#parts.events, tenant, message, error, publisherWaits, Math.max(1, unfinished))
      },
    }
    this.#broadcasts.add(tenant, own, completion.context)
  }

  /** Consecutive messages of one kind share the targets of a slice. */
  #sliceTargets(tenant: TenantId, publication: Publication, inboxes: readonly MatchedInbox[]): readonly InsertTarget[] {
    const kind = `${publication.qos} ${publication.retain} ${publication.publisher}`
    let last = this.#slices.get(inboxes)
    if (last?.kind !== kind) {
      last = { kind, targets: insertTargets(publication, inboxes, this.#copiesEach(tenant)) }
      this.#slices.set(inboxes, last)
    }
    return last.targets
  }

  /** Returns the topic's cached list of sessions, or null if each message needs its own list. */
  #sharedTargets(tenant: TenantId, publication: Publication, entry: TopicEntry): readonly InsertTarget[] | null {
    const { inserts, overlaps } = this.#topics.fanout(entry)
    if (inserts === null || (overlaps && this.#copiesEach(tenant))) return null
    return (inserts[publication.qos + (publication.retain ? 3 : 0)] ??= this.#cachedTargets(publication, entry))
  }

  #ownTargets(tenant: TenantId, publication: Publication, entry: TopicEntry): InsertTarget[] {
    return insertTargets(publication, entry.inboxes, this.#topics.fanout(entry).overlaps && this.#copiesEach(tenant))
  }

  #groupTarget(tenant: TenantId, group: MatchedGroup, publication: Publication): InsertTarget {
    const settings = this.#parts.settings.of(tenant)
    const declared = this.#parts.inbox.declared.of(tenant, group)
    const target = groupTarget(group, publication, settings, declared)
    if (declared !== undefined) return target
    if (target.qos > 0 || settings.queueQos0)
      this.#limits.updateGroup({ tenant, inbox: target.inbox }, target.incarnation)
    return target
  }

  /** A QoS 0 message cannot be refused, so declared groups miss it while the tenant's storage is full. */
  #withinQuota(tenant: TenantId, { payloadBytes, topic }: Publication, targets: InsertTarget[]): InsertTarget[] {
    const { table, events } = this.#parts
    if (table.quotas.of(tenant).totals.persistentSessionBytes.fits(payloadBytes)) return targets
    for (const { inbox } of targets.filter(isDeclared)) events.drop('quota', tenant, ownerNameOf(inbox), topic, 0)
    return targets.filter((target) => !isDeclared(target))
  }

  #copiesEach(tenant: TenantId): boolean {
    return this.#parts.settings.of(tenant).overlappingSubscriptions === 'copy-each'
  }

  #cachedTargets(publication: Publication, entry: TopicEntry): InsertTarget[] {
    const targets = insertTargets(publication, entry.inboxes, false)
    this.#parts.dist.addCacheCost(entry, targets.length * INSERT_BYTES)
    return targets.slice() // The copy has no spare capacity.
  }

  #insert(
    tenant: TenantId,
    publication: Publication,
    targets: readonly InsertTarget[],
    { inboxes, groups, isSlice }: Routes,
    completion: PublishCompletion,
    allowance: Allowance | undefined,
  ): void {
    const { dedup } = completion
    const { identity } = publication
    const settle = completion.expect()
    const copies = countCopies(targets)
    const bytes = copies * publication.payloadBytes
    const use = this.#parts.table.quotas.of(tenant)
    if (!isSlice) use.charge(use.rates.persistentFanoutBytesPerSecond, bytes)
    const total = use.totals.persistentSessionBytes
    const fits = publication.qos === 0 || completion.fits?.persistentSessionBytes
    const needed =
      fits || total.limit === Infinity ? bytes : this.#storedCopies(tenant, targets) * publication.payloadBytes
    const full = fits === undefined ? queueExcess(use, needed) : fits ? null : queueQuotaError(tenant)
    const mayWait = full !== null && mayRetry(allowance, completion, needed, total.limit)
    const usesReserve = mayWait && completion.context.isWill && total.hasCapacity(needed - total.limit * WILL_RESERVE)
    if (full !== null && !usesReserve) {
      if (mayWait) return this.#dropOrRetry(tenant, publication.message(), targets, dedup, full, settle)
      this.#parts.events.drop('quota', tenant, publication.publisher, publication.topic, publication.qos)
      settle(full)
      return
    }
    const traffic = this.#parts.traffic.of(tenant)
    traffic.queued += copies
    traffic.queuedBytes += bytes
    const message = publication.message()
    const received = completion.early ? () => void settle(null) : undefined
    // Pause a publisher for slow storage only if its message is written to the Raft log. QoS 0 messages normally are
    // not, so a QoS 0 publisher can continue even while storage is unavailable.
    const isLogged =
      message.qos > 0 || this.#parts.settings.of(tenant).queueQos0 || (groups.length > 0 && targets.some(isDeclared))
    const reserved = message.qos > 0 ? bytes : 0
    const mustPause = reserved > 0 && total.reserve(reserved)
    const stored = isLogged ? completion.storing(tenant, copies, message.payload.length, mustPause) : null
    const { receipts } = this.#parts
    // A QoS 0 copy for a persistent session is forwarded to the client's node, and the publisher's acknowledgement
    // waits for that node's confirmation. An `early` acknowledgement, sent before the message is on disk, does not
    // wait, because those nodes may not be known yet.
    const confirms = completion.waits && !completion.early
    const sentTo = confirms ? (node: string) => receipts.wait(node, completion.expect()) : undefined
    const { mayLinger } = completion.context
    const delivered = message.retain && inboxes.length > 0 && !isSlice ? this.#liveBarrier.begin(tenant) : null
    let watched = isSlice ? this.#parts.inbox.fullQueues.watched(tenant).length : 0
    let refusal: QueueFull | null = null
    const refused = ({ inbox }: InsertTarget) => {
      if (watched++ < WATCHED_MAX) this.#watchFull(tenant, inbox)
      if (refusal !== null) return
      refusal = new QueueFull(ownerNameOf(inbox))
      settle(refusal)
    }
    this.#parts.inbox.insert(
      tenant,
      {
        message,
        targets,
        dedup,
        identity,
        received,
        sentTo,
        allowance,
        refused,
        mayLinger,
        isAdmitted: true,
        limits: this.#limits,
        isSlice: isSlice === true,
      },
      (error, results) => {
        delivered?.()
        if (reserved > 0) total.reserve(-reserved)
        for (let i = 0; i < (results?.length ?? 0); i++) {
          const target = targets[i]!
          const result = results![i]
          if (result === 'overfull' && watched++ < WATCHED_MAX) this.#watchFull(tenant, target.inbox)
          else if (result === 'absent') {
            removeStaleRoutes(this.#parts, tenant, target, { inboxes, groups })
            this.#toCleanMember(tenant, message, identity, target, groups, completion)
          } else if (
            result === 'dropped' &&
            (target.qos > 0 ||
              target.isDeclared ||
              !this.#toCleanMember(tenant, message, identity, target, groups, completion))
          ) {
            // The persistent session's queue was full, so it dropped either an older message or this one. Report the
            // drop.
            const reason = target.qos === 0 && !target.isDeclared ? 'offline' : 'queue-full'
            this.#parts.events.drop(reason, tenant, ownerNameOf(target.inbox), message.topic, target.qos)
          }
        }
        const publisherWaits = settle(error)
        if (error !== null && !isSlice)
          reportUndelivered(this.#parts.events, tenant, message, error, publisherWaits, targets.length)
        stored?.()
      },
    )
  }

  #watchFull(tenant: TenantId, inbox: InboxId): void {
    this.#parts.inbox.fullQueues.add({ tenant, inbox }, this.#limits)
  }

  /**
   * Handles a message that the broker accepted earlier and that exceeds the tenant's storage quota. It is dropped, unless
   * one of its queues has the drop policy `refuse`. The failure is then temporary, so its origin retries.
   */
  #dropOrRetry(
    tenant: TenantId,
    message: Message,
    all: readonly InsertTarget[],
    dedup: DedupKey,
    excess: Error,
    settle: (error: Error) => void,
  ): void {
    const targets = all.filter(({ qos }) => qos > 0)
    this.#parts.inbox.insert(tenant, { message, targets, dedup, allowance: 'none' }, (error, results) => {
      if (error !== null) return settle(error)
      const refusing = targets[results!.indexOf('full')]
      if (refusing !== undefined) return settle(new QueueFull(ownerNameOf(refusing.inbox)))
      this.#parts.events.drop('quota', tenant, message.publisher, message.topic, message.qos)
      settle(excess)
    })
  }

  /**
   * Called when a message could not be added to a shared subscription's stored queue. Sends it directly to a member
   * that has a clean session instead. Returns false if the group has no such member.
   */
  #toCleanMember(
    tenant: TenantId,
    message: Message,
    identity: Publication['identity'],
    { inbox }: InsertTarget,
    groups: readonly MatchedGroup[],
    completion: PublishCompletion,
  ): boolean {
    const left = groups.find(({ members }) =>
      members.some((member) => member.kind === 'inbox' && member.inbox === inbox),
    )
    if (left === undefined) return false
    const members = left.members.filter(({ kind }) => kind === 'node')
    if (members.length === 0) return false
    late.fromMessage(message)
    late.identity = identity
    return this.#groups.deliver(tenant, late, { ...left, members }, () => completion.expect()) === 'taken'
  }
}

function isDeclared(target: InsertTarget): boolean {
  return target.isDeclared === true
}

const NO_IDS: readonly number[] = []

function allowanceOf({ qos }: Publication, { waits, early, hasPublisher }: PublishCompletion): Allowance | undefined {
  if (qos === 0) return undefined
  if (early || !waits) return 'any'
  return hasPublisher ? undefined : 'reserve'
}

/**
 * Whether a message that does not fit the tenant's quota may wait for space. One that exceeds the whole quota would wait
 * without end, and so would the tenant's later delayed messages.
 */
function mayRetry(
  allowance: Allowance | undefined,
  { fits }: PublishCompletion,
  bytes: number,
  limit: number,
): boolean {
  return allowance === 'reserve' && !(fits?.isOversized ?? bytes > limit)
}

function insertTargets(
  publication: Publication,
  inboxes: readonly MatchedInbox[],
  copiesEach: boolean,
): InsertTarget[] {
  const targets: InsertTarget[] = []
  for (const inbox of inboxes) {
    if (copiesEach && hasOverlap(inbox)) {
      addCopyTargets(targets, inbox, publication)
      continue
    }
    const target = toInsertTarget(inbox, publication)
    if (target !== null) targets.push(target)
  }
  return targets
}

function toInsertTarget(matched: MatchedInbox, publication: Publication): InsertTarget | null {
  let qos = matched.qos
  let ids = matched.subscriptionIds
  let retainAsPublished = matched.retainAsPublished
  if (matched.noLocal && matched.inbox === (publication.publisher as InboxId)) {
    const left = matched.subscriptions.filter((subscription) => !subscription.noLocal)
    if (left.length === 0) return null
    qos = Math.max(...left.map((subscription) => subscription.qos)) as typeof qos
    ids = left.map((subscription) => subscription.subscriptionId).filter((id) => id !== 0)
    retainAsPublished = left.some((subscription) => subscription.retainAsPublished)
  }
  return {
    inbox: matched.inbox,
    incarnation: matched.incarnation,
    qos: Math.min(publication.qos, qos) as QoS,
    retain: publication.retain && retainAsPublished,
    subscriptionIds: ids,
  }
}

function groupTarget(
  group: MatchedGroup,
  publication: Publication,
  settings: TenantSettings,
  declared: GroupSettings | undefined,
): InsertTarget {
  const member = group.members.find((candidate) => candidate.kind === 'inbox')
  assert(member?.kind === 'inbox', 'A group message is queued only if the group has an inbox')
  const { inbox, incarnation } = member
  const { qos, retain } = publication
  const target: InsertTarget = { inbox, incarnation, qos, retain, subscriptionIds: NO_IDS }
  if (declared !== undefined) target.isDeclared = true
  const orderBy = orderOf(group, settings, declared)
  if (orderBy !== undefined) target.orderBy = orderBy
  return target
}
