/** The stages and record types of sessions, and of the queues of shared groups and connectors. */

import { parseDeadLetterQueueName } from '../../../domain/dead-letter-inbox.ts'
import type { QoS } from '../../../domain/message.ts'
import { isShared, isValidTopicFilter } from '../../../domain/topic.ts'
import { FAILURE_REASONS, GROUP_FAILURE_REASONS } from '../../../inbox/index.ts'
import type * as proto from '../../../rpc/generated/backup.ts'
import {
  type BackupLimits,
  backupMessage,
  type ConnectorQueueRecord,
  type DeadLetterQueueRecord,
  type GroupRecord,
  messageOf,
  named,
  ownTenant,
  type Preceding,
  type QueuedRecord,
  type RecordType,
  type SessionRecord,
  type SubscriptionRecord,
} from '../../backup/format/index.ts'
import { isName, isShort, isTime, isWhole, messageProblem } from '../../backup/format/validation.ts'
import type { BackupStage } from '../../backup/stage.ts'
import { exportQueues, hasQueues } from './export.ts'
import { SESSION_OWNERS_STAGE } from './owners.ts'
import { isQueueOwner, restoreQueues } from './restore.ts'

const SUBSCRIPTION_IDS_MAX = 2 ** 20
/** The highest value of the tenant setting `filtersPerSessionMax`. A node reads a session's subscriptions all at once. */
const SESSION_SUBSCRIPTIONS_MAX = 1_000_000
const PACKET_ID_MAX = 65_535
const SUBSCRIPTION_ID_MAX = 268_435_455
/**
 * The number of packet ids that are available to the messages in a session's queue. A message's packet id is `1 +
 * (sequence number % SESSION_PACKET_IDS)`.
 */
export const SESSION_PACKET_IDS = 32_767

const SESSION: RecordType<SessionRecord> = {
  name: 'session',
  field: 4,
  schema: backupMessage('Session'),
  label: 'sessions',
  describe: ({ clientId, tenant }) => named('session', clientId, tenant),
  problemOf: sessionProblem,
  tenantOf: ownTenant,
  withTimes(record, convertMs) {
    const { disconnectedAtMs: atMs } = record
    return atMs === null ? record : { ...record, disconnectedAtMs: Math.max(0, convertMs(atMs)) }
  },
}

const SUBSCRIPTION: RecordType<SubscriptionRecord> = {
  name: 'subscription',
  field: 5,
  schema: backupMessage('Subscription'),
  decode({ tenant, clientId, filter, qos, noLocal, retainAsPublished, subscriptionId, position }: SubscriptionRecord) {
    const record: SubscriptionRecord = {
      type: 'subscription',
      tenant,
      clientId,
      filter,
      qos,
      noLocal,
      retainAsPublished,
      subscriptionId,
    }
    if (position) record.position = { id: position.id, offsets: position.offsets }
    return record
  },
  label: 'subscriptions',
  describe: ({ filter, tenant }) => named('subscription', filter, tenant),
  problemOf({ filter, qos, subscriptionId }) {
    if (!isValidTopicFilter(filter)) return 'an invalid topic filter'
    return qos > 2 || subscriptionId > SUBSCRIPTION_ID_MAX ? 'invalid options' : null
  },
  tenantOf: ownTenant,
  orderProblem({ tenant, clientId }, { parent, sibling, siblings }) {
    const follows = parent?.type === 'session' && parent.tenant === tenant && parent.clientId === clientId
    if (!follows || sibling?.type === 'queued') return 'a subscription does not follow its session'
    return siblings < SESSION_SUBSCRIPTIONS_MAX
      ? null
      : `a session has more than ${SESSION_SUBSCRIPTIONS_MAX} subscriptions`
  },
}

const GROUP: RecordType<GroupRecord> = {
  name: 'group',
  field: 6,
  schema: backupMessage('Group'),
  label: 'shared groups',
  describe: ({ filter, tenant }) => named('shared subscription', filter, tenant),
  problemOf: ({ filter, limits }) =>
    isShared(filter) && isValidTopicFilter(filter) ? limitsProblem(limits) : 'an invalid topic filter',
  tenantOf: ownTenant,
  batch: 'shared',
}

const CONNECTOR_QUEUE: RecordType<ConnectorQueueRecord> = {
  name: 'connectorQueue',
  field: 7,
  schema: backupMessage('ConnectorQueue'),
  label: 'connector queues',
  describe: ({ name, tenant }) => named('the queue of connector', name, tenant),
  problemOf: ({ name, partition, partitions }) =>
    isName(name) && partition < partitions ? null : 'an invalid name or partition',
  tenantOf: ownTenant,
  batch: 'shared',
}

const DEAD_LETTER_QUEUE: RecordType<DeadLetterQueueRecord> = {
  name: 'deadLetterQueue',
  field: 16,
  schema: backupMessage('DeadLetterQueue'),
  label: 'dead-letter queues',
  describe: ({ name, tenant }) => named('dead-letter queue', name, tenant),
  problemOf: ({ name }) => (parseDeadLetterQueueName(name) === null ? 'an invalid name' : null),
  tenantOf: ownTenant,
  precheck: 'always',
  batch: 'shared',
}

const QUEUED: RecordType<QueuedRecord> = {
  name: 'queued',
  field: 8,
  schema: backupMessage('Queued'),
  decode: queuedOf,
  label: 'queued messages',
  describe: () => 'a queued message',
  problemOf: (record) => queuedProblem(record) ?? deadLetterProblem(record),
  withTimes(record, convertMs) {
    const { deadLetter } = record
    if (deadLetter === undefined) return record
    return { ...record, deadLetter: { ...deadLetter, failedAtMs: Math.max(0, convertMs(deadLetter.failedAtMs)) } }
  },
  orderProblem: queuedOrderProblem,
  precheck: 'never',
}

/** This stage also restores the records of {@link SHARED_STAGE}, because all queues have the same child records. */
const SESSION_STAGE: BackupStage = {
  name: 'sessions',
  order: 70,
  types: [SESSION, SUBSCRIPTION, QUEUED],
  export: { code: 6, read: (step) => exportQueues(step, 'sessions') },
  restore: restoreQueues,
  hasTimedData: (parts) => hasQueues(parts, 'sessions'),
}

/** This stage follows the sessions, because restoring a group requires the sessions of its members. */
const SHARED_STAGE: BackupStage = {
  name: 'shared',
  order: 71,
  types: [GROUP, CONNECTOR_QUEUE, DEAD_LETTER_QUEUE],
  export: { code: 7, read: (step) => exportQueues(step, 'shared') },
  requiredGates: (records) => (records.some(({ type }) => type === 'deadLetterQueue') ? ['dead-letter-queues'] : []),
  hasTimedData: (parts) => hasQueues(parts, 'shared'),
}

export const INBOX_BACKUP = [SESSION_OWNERS_STAGE, SESSION_STAGE, SHARED_STAGE]

function queuedOf(fields: proto.Queued): QueuedRecord {
  const { sequence, message, qos, retain, standing, subscriptionIds, packetId, member } = fields
  const record: QueuedRecord = {
    type: 'queued',
    sequence,
    message: message ? messageOf('queued', message) : null,
    qos: qos as QoS,
    retain,
    standing,
    subscriptionIds,
    packetId,
    member,
  }
  if (fields.deadLetter) {
    const { attempts, reason, client, failedAtMs, extension } = fields.deadLetter
    record.deadLetter = { attempts, reason, client, failedAtMs }
    if (extension)
      record.deadLetter.extension = { cause: extension.cause, detail: extension.detail, context: extension.context }
  }
  return record
}

function sessionProblem(session: SessionRecord): string | null {
  const { clientId, protocol, disconnectedAtMs, receivedPacketIds: ids } = session
  // Reject a client id that begins with U+0001. Such names are reserved for the queues of shared subscriptions and
  // connectors.
  if (!isName(clientId) || clientId.startsWith('\u0001')) return 'an invalid client id'
  if (!isShort(session.user) || !isShort(session.address)) return 'a user or address that is too long'
  if (protocol < 3 || protocol > 5) return 'an invalid protocol level'
  if (disconnectedAtMs !== null && !isTime(disconnectedAtMs)) return 'an invalid time'
  if (ids.some((id) => id < 1 || id > PACKET_ID_MAX) || new Set(ids).size < ids.length) return 'invalid packet ids'
  return limitsProblem(session.limits)
}

function limitsProblem(limits: BackupLimits | null): string | null {
  if (limits === null) return null
  return [limits.messagesMax, limits.bytesMax, limits.filtersMax].every((each) => each >= 0) ? null : 'invalid limits'
}

function queuedProblem(record: QueuedRecord): string | null {
  const { sequence, message, qos, subscriptionIds, packetId, member, deadLetter } = record
  if (!isWhole(sequence) || sequence === 0) return 'an invalid sequence number'
  if (qos > 2) return 'an invalid QoS'
  if (packetId > PACKET_ID_MAX) return 'an invalid packet id'
  if (member !== '' && !isName(member)) return 'an invalid member'
  if (subscriptionIds.length > SUBSCRIPTION_IDS_MAX) return `more than ${SUBSCRIPTION_IDS_MAX} subscription identifiers`
  if (subscriptionIds.some((id) => id < 1 || id > SUBSCRIPTION_ID_MAX)) return 'an invalid subscription identifier'
  // An invalid topic may be the reason why a connector could not publish a message.
  if (message !== null && deadLetter?.reason === 'unpublishable' && isShort(message.topic))
    return messageProblem({ ...message, topic: '-' })
  if (message !== null) return messageProblem(message)
  return qos === 2 && packetId !== 0 ? null : 'no message'
}

function deadLetterProblem({ deadLetter, packetId }: QueuedRecord): string | null {
  if (deadLetter === undefined) return null
  const { reason, client, failedAtMs, extension = {} } = deadLetter
  const texts = [client, ...Object.values(extension)]
  const isValid = FAILURE_REASONS.some((each) => each === reason) && texts.every(isShort) && isTime(failedAtMs)
  return isValid && packetId === 0 ? null : 'an invalid dead letter'
}

function queuedOrderProblem(
  { sequence, packetId, member, deadLetter }: QueuedRecord,
  { parent, sibling }: Preceding,
): string | null {
  if (parent === null || !isQueueOwner(parent)) {
    return 'a queued message is not preceded by its session, shared subscription or connector queue'
  }
  if (sibling?.type === 'queued' && sequence <= sibling.sequence) return 'the messages of a queue are out of order'
  if (parent.type === 'deadLetterQueue')
    return deadLetter?.extension ? null : 'a dead-letter queue has another kind of message'
  if (deadLetter !== undefined && (parent.type !== 'group' || !isOfGroup(deadLetter)))
    return 'a dead letter does not belong to a group'
  const fits =
    parent.type === 'group'
      ? (packetId === 0) === (member === '')
      : member === '' && (packetId === 0 || packetId === 1 + (sequence % SESSION_PACKET_IDS))
  return fits ? null : 'a queued message has a packet id or member that does not fit its queue'
}

function isOfGroup({ reason, extension }: NonNullable<QueuedRecord['deadLetter']>): boolean {
  return extension === undefined && GROUP_FAILURE_REASONS.some((each) => each === reason)
}
