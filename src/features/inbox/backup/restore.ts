/** Restores sessions with their routes, and the queues of shared groups and connectors. */

import { connectorInbox } from '../../../domain/connector-inbox.ts'
import { deadLetterInbox, parseDeadLetterQueueName } from '../../../domain/dead-letter-inbox.ts'
import type { InboxId, TenantId } from '../../../domain/ids.ts'
import { parseSharedFilter } from '../../../domain/topic.ts'
import {
  encodeEntry,
  type FailureReason,
  finalFailure,
  groupInbox,
  hasExpired,
  type InboxKey,
  type InboxLimits,
  type InboxSubscription,
  NO_CONNECTION,
  RELEASED_VALUE,
  type RestoredEntry,
  type RestoredSession,
  type RestorePart,
} from '../../../inbox/index.ts'
import { queueLimitsOf } from '../../../mqtt/subscriptions/session-routes.ts'
import { FORMER_SESSION_EXPIRY_SECONDS } from '../../../tenant/former-defaults.ts'
import type { BackupRecord, QueuedRecord, QueueOwner, SessionRecord } from '../../backup/format/index.ts'
import { type Outcome, predicted, type RestoreOptions, type RestoreReport } from '../../backup/restore/report.ts'
import type { RestoreParts, RestoreStep } from '../../backup/stage.ts'
import { admission, findConnector } from '../../connectors/backup.ts'

/** A session's routes are all added with its last part, so the size of a batch does not limit their number. */
const ROUTES_IN_FLIGHT_MAX = 2_000

type SharedOwner = Exclude<QueueOwner, SessionRecord>

/** The part of one session or message queue that a single restore batch contains. */
interface Queue<Owner = QueueOwner> extends RestorePart {
  owner: Owner
  subscriptions: InboxSubscription[]
  entries: RestoredEntry[]
}

export async function restoreQueues({ parts, records, options, report }: RestoreStep): Promise<void> {
  const queues = queuesOf(parts, records, options)
  const sessions = queues.filter((queue): queue is Queue<SessionRecord> => queue.owner.type === 'session')
  const outcomes = await (options.dryRun ? previewSessions : restoreSessions)(parts, sessions, options)
  for (const [at, session] of sessions.entries()) {
    if (session.isFirst) report.add(session.owner, outcomes[at]!)
    countContent(session, outcomes[at]!, report)
  }
  // Restore the queues of shared subscriptions after the sessions, because restoring a group's member creates the
  // group's queue.
  const shared = queues.filter((queue): queue is Queue<SharedOwner> => queue.owner.type !== 'session')
  const keys = options.dryRun ? [] : await Promise.all(shared.map((queue) => prepareShared(parts, queue)))
  await Promise.all(
    shared.map(async (queue, at) => {
      const { owner, isFirst } = queue
      const { outcome, present = 0 }: SharedOutcome = options.dryRun
        ? { outcome: 'restored' }
        : await restoreShared(parts, keys[at]!, queue)
      if (isFirst) report.counts[outcome][owner.type]++
      if (outcome === 'skipped' && queue.entries.length > present) {
        const reason =
          owner.type === 'group'
            ? 'none of its members was restored, nor a definition'
            : 'its connector was not restored'
        report.warn(`Skipped the messages of ${parts.format.describe(owner)}: ${reason}`)
      }
      report.counts.present.queued += present
      report.counts[outcome].queued += queue.entries.length - present
    }),
  )
}

function countContent({ subscriptions, entries }: Queue, outcome: Outcome, report: RestoreReport): void {
  const counts = report.counts[outcome === 'replaced' ? 'restored' : outcome]
  counts.subscription += subscriptions.length
  counts.queued += entries.length
}

async function previewSessions(
  { inbox, clock }: RestoreParts,
  sessions: readonly Queue<SessionRecord>[],
  options: RestoreOptions,
): Promise<Outcome[]> {
  const outcomes = await inbox.preview(options.backup, sessions.map(keyOf))
  return outcomes.map((outcome, at) => {
    const isExpired = outcome !== 'present' && hasExpired(sessions[at]!.session!, clock.now())
    return isExpired ? 'expired' : predicted(outcome, options)
  })
}

function restoreSessions(
  { inbox, routes }: RestoreParts,
  sessions: readonly Queue<SessionRecord>[],
  options: RestoreOptions,
): Promise<Outcome[]> {
  /**
   * If a restored session's subscription is a shared one, tells its queue to accept this backup's messages. The queue
   * takes no messages from a backup without that step.
   */
  const admitGroup = async (tenant: TenantId, { filter }: InboxSubscription) => {
    const group = groupQueueOf(tenant, filter)
    if (group !== null) await inbox.restore(group, admission(options))
  }
  const addRoute = async (key: InboxKey, incarnation: number, subscription: InboxSubscription) => {
    await routes.add({ ...key, incarnation, connection: NO_CONNECTION }, subscription.filter, subscription.options)
    await admitGroup(key.tenant, subscription)
  }
  return Promise.all(
    sessions.map(async (queue) => {
      const { owner: _, ...part } = queue
      const key = keyOf(queue)
      let isRouted = false
      const outcome = await inbox.restore(key, part, async (incarnation, all) => {
        isRouted = true
        for (let from = 0; from < all.length; from += ROUTES_IN_FLIGHT_MAX) {
          await Promise.all(
            all.slice(from, from + ROUTES_IN_FLIGHT_MAX).map((each) => addRoute(key, incarnation, each)),
          )
        }
      })
      // Make the queues of the session's shared subscriptions accept the backup's messages. Restoring the subscriptions
      // normally does this. That step is skipped if an earlier restore was interrupted and the client has connected
      // since.
      if (outcome === 'restored' && !isRouted) {
        await Promise.all(part.subscriptions.map((each) => admitGroup(key.tenant, each)))
      }
      return outcome
    }),
  )
}

interface SharedOutcome {
  outcome: Outcome
  /** The number of the part's messages that the queue still had. */
  present?: number
}

/** Returns the queue that gets the messages, or null if there is none. */
async function prepareShared(parts: RestoreParts, queue: Queue<SharedOwner>): Promise<InboxKey | null> {
  const key = await sharedKeyOf(parts, queue.owner)
  if (key !== null) await parts.inbox.prepareMerge(key, queue)
  return key
}

async function sharedKeyOf(parts: RestoreParts, owner: SharedOwner): Promise<InboxKey | null> {
  const { tenant } = owner
  if (owner.type === 'group') return groupQueueOf(tenant, owner.filter)
  if (owner.type === 'deadLetterQueue') return { tenant, inbox: deadLetterInbox(parseDeadLetterQueueName(owner.name)!) }
  const connector = await findConnector(parts, tenant, owner.name)
  return connector && { tenant, inbox: connectorInbox(connector, owner.partition, owner.partitions) }
}

async function restoreShared(
  { inbox }: RestoreParts,
  key: InboxKey | null,
  { owner, ...part }: Queue,
): Promise<SharedOutcome> {
  if (key === null) return { outcome: 'skipped' }
  if (owner.type === 'deadLetterQueue' && part.isFirst) await inbox.restore(key, admission(part))
  return await inbox.merge(key, { ...part, extension: { ...part.extension, keepsPlaces: true } })
}

export function isQueueOwner(record: BackupRecord): record is QueueOwner {
  const { type } = record
  return type === 'session' || type === 'group' || type === 'connectorQueue' || type === 'deadLetterQueue'
}

function keyOf({ owner }: Queue<SessionRecord>): InboxKey {
  return { tenant: owner.tenant, inbox: owner.clientId as InboxId }
}

function groupQueueOf(tenant: TenantId, filter: string): InboxKey | null {
  const shared = parseSharedFilter(filter)
  return shared === null ? null : { tenant, inbox: groupInbox({ tenant, ...shared }) }
}

/**
 * Groups a batch's records by the session or queue that they belong to. The caller has already validated the record
 * order.
 */
function queuesOf(parts: RestoreParts, records: readonly BackupRecord[], options: RestoreOptions): Queue[] {
  const { backup, replace } = options
  const mayPack = parts.meta.state.isOpen('packed-queues')
  const queues: Queue[] = []
  for (const record of records) {
    if (record.type === 'queued') {
      const { sequence, packetId, member, message } = record
      const value = message === null ? RELEASED_VALUE : encodeEntry(message, deliveryOf(record))
      queues.at(-1)!.entries.push({ sequence, packetId, member, value })
    } else if (record.type === 'subscription') {
      const { filter, qos, noLocal, retainAsPublished, subscriptionId, position } = record
      const options = { qos, noLocal, retainAsPublished, subscriptionId }
      queues.at(-1)!.subscriptions.push({ filter, options, pending: true, ...(position && { position }) })
    } else if (isQueueOwner(record)) {
      const session = record.type === 'session' ? sessionOf(record, parts) : null
      const isFirst = !options.continued || queues.length > 0
      queues.push({ owner: record, backup, replace, isFirst, isLast: true, session, subscriptions: [], entries: [] })
      const queue = queues.at(-1)!
      if (mayPack) queue.extension = { mayPack }
      if (record.type === 'session' && record.provider)
        queue.extension = { ...queue.extension, provider: record.provider }
    }
  }
  if (options.unfinished && queues.length > 0) queues.at(-1)!.isLast = false
  return queues
}

function deliveryOf(record: QueuedRecord): Parameters<typeof encodeEntry>[1] {
  if (record.deadLetter === undefined) return record
  const reason = record.deadLetter.reason as FailureReason
  const failedAtMs = Math.floor(record.deadLetter.failedAtMs)
  return { failure: finalFailure({ ...record.deadLetter, reason, failedAtMs }), ...record }
}

function sessionOf(record: SessionRecord, parts: RestoreParts): RestoredSession {
  const { user, address, protocol, expirySeconds, disconnectedAtMs, receivedPacketIds } = record
  const limits = record.limits === null ? queueLimitsOf(parts.settings.of(record.tenant)) : limitsOf(record.limits)
  // An MQTT 3 client requests no interval, so a week was its tenant's setting or the former default.
  const hasFormerDefault =
    protocol !== 5 &&
    expirySeconds === FORMER_SESSION_EXPIRY_SECONDS &&
    parts.settings.of(record.tenant).sessionExpirySecondsMax > expirySeconds
  const session: RestoredSession = {
    user,
    address,
    protocol,
    expirySeconds: hasFormerDefault ? parts.settings.of(record.tenant).sessionExpirySecondsMax : expirySeconds,
    disconnectedAtMs,
    limits,
    receivedPacketIds,
  }
  if (record.ownsClientId) session.ownsClientId = true
  return session
}

function limitsOf(limits: NonNullable<SessionRecord['limits']>): InboxLimits {
  // Round each of the session's queue limits down to a safe integer, because the Raft log encodes limits as integers.
  const whole = (limit: number) => Math.min(Math.floor(limit), Number.MAX_SAFE_INTEGER)
  return {
    messagesMax: whole(limits.messagesMax),
    bytesMax: whole(limits.bytesMax),
    dropPolicy: limits.refuses ? 'refuse' : limits.dropNewest ? 'newest' : 'oldest',
    queueQos0: limits.queueQos0,
    filtersMax: whole(limits.filtersMax),
  }
}
