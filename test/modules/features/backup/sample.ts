import { join } from 'node:path'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import { backupFormat } from '../../../../src/features/backup/all-stages.ts'
import {
  type BackupHeader,
  type BackupRecord,
  type BackupSource,
  type QueuedRecord,
  readBackup,
  type SessionRecord,
  type SubscriptionRecord,
  writeBackup,
} from '../../../../src/features/backup/format/index.ts'
import type { DelayedRecord } from '../../../../src/features/delayed/backup.ts'
import type { StreamDefinitionRecord, StreamMessageRecord } from '../../../../src/features/stream/backup/records.ts'

export const FORMAT = backupFormat()

/** A backup of format version 1 with {@link HEADER} and {@link RECORDS}. Every release must read it, so never change it. */
export const FIXTURE = join(import.meta.dirname, 'fixtures/v1.backup')

export const HEADER: BackupHeader = {
  id: 'fixture',
  createdAtMs: 1_700_000_000_000,
  source: 'flockmq 0.2.0',
  tenant: null,
}

const tenant = 'acme' as TenantId
const limits = {
  messagesMax: 1_000,
  bytesMax: 2 ** 32,
  dropNewest: true,
  queueQos0: true,
  filtersMax: 100,
  refuses: null,
}

export const MESSAGE: Message = {
  topic: 'sensors/küche',
  payload: Buffer.from([0, 1, 255]),
  qos: 2,
  retain: false,
  properties: NO_BYTES,
  expirySeconds: NO_EXPIRY,
  timestamp: HEADER.createdAtMs * 1024 + 7,
  publisher: 'sensor-1',
}

export const SESSION: SessionRecord = {
  type: 'session',
  tenant,
  clientId: 'worker-1',
  user: 'alice',
  ownsClientId: null,
  predatesOwners: null,
  provider: null,
  address: '192.0.2.1',
  protocol: 5,
  expirySeconds: 0xffff_ffff,
  disconnectedAtMs: HEADER.createdAtMs - 5_000,
  limits,
  receivedPacketIds: [65_535, 1],
}

export const QUEUED: QueuedRecord = {
  type: 'queued',
  sequence: 1,
  message: MESSAGE,
  qos: 2,
  retain: false,
  standing: false,
  subscriptionIds: [],
  packetId: 0,
  member: '',
}

export const DELAYED: DelayedRecord = {
  type: 'delayed',
  tenant,
  id: '0123456789abcdef0123456789abcdef0123',
  dueMs: HEADER.createdAtMs + 60_000,
  message: { ...MESSAGE, topic: 't' },
  sender: { user: 'u', listener: 'l', address: '::1', fingerprint: 'f' },
}

export const STREAM: StreamDefinitionRecord = {
  type: 'stream',
  tenant,
  name: 's',
  id: 'abcdef012345',
  filters: ['t/#'],
  retentionMs: 86_400_000,
  retentionBytes: 2 ** 30,
  nextOffsets: [0, 9],
  areLimitsChosen: null,
}

export const STREAM_MESSAGE: StreamMessageRecord = {
  type: 'streamMessage',
  partition: 1,
  offset: 7,
  timeMs: HEADER.createdAtMs,
  message: { ...MESSAGE, topic: 't' },
}

export const STREAM_SUBSCRIPTION: SubscriptionRecord = {
  type: 'subscription',
  tenant,
  clientId: SESSION.clientId,
  filter: '$stream/s',
  qos: 1,
  noLocal: false,
  retainAsPublished: false,
  subscriptionId: 0,
  position: { id: STREAM.id, offsets: [0, 8] },
}

const subscription = { type: 'subscription', tenant, clientId: 'worker-1', qos: 2, retainAsPublished: true } as const
/** The Content Type "text". */
const properties = Buffer.from('\x03\x00\x04text', 'latin1')

export const RECORDS: readonly BackupRecord[] = [
  { type: 'setting', section: 'tenants', name: tenant, value: Buffer.from('{"connectionsMax":100}') },
  { type: 'row', table: 'roles', tenant, name: 'nothing', value: Buffer.from('{"rules":[]}') },
  {
    type: 'connector',
    originCluster: null,
    formerRules: null,
    areLimitsChosen: null,
    tenant,
    name: 'hook',
    paused: true,
    definition: '{"type":"http","tenant":"acme","url":"http://127.0.0.1:1/","out":[{"filter":"alarms/#"}]}',
    redacted: false,
  },
  SESSION,
  { ...subscription, filter: '$share/workers/jobs/#', noLocal: false, subscriptionId: 0 },
  { ...subscription, filter: 'sensors/+', noLocal: true, subscriptionId: 9 },
  { ...QUEUED, sequence: 32_766, packetId: 32_767, message: null },
  { ...QUEUED, sequence: 32_767, packetId: 1, subscriptionIds: [9] },
  { ...QUEUED, sequence: 40_000, qos: 1, retain: true, standing: true, message: { ...MESSAGE, expirySeconds: 0 } },
  { ...SESSION, clientId: 'connected', protocol: 4, disconnectedAtMs: null, limits: null, receivedPacketIds: [] },
  { type: 'group', tenant, filter: '$share/workers/jobs/#', limits: { ...limits, filtersMax: 0 } },
  { ...QUEUED, message: { ...MESSAGE, topic: 'jobs/1' }, packetId: 40_000, member: 'worker-1' },
  { type: 'connectorQueue', tenant, name: 'hook', partition: 0, partitions: 1 },
  { ...QUEUED, qos: 1, message: { ...MESSAGE, topic: 'alarms/door', payload: NO_BYTES } },
  { type: 'retained', tenant, message: { ...MESSAGE, topic: '$state/a', retain: true, properties, expirySeconds: 60 } },
]

export async function bytesOf(records: Iterable<BackupRecord>, header = HEADER): Promise<Buffer> {
  const chunks: Buffer[] = []
  for await (const chunk of writeBackup(FORMAT, header, records)) chunks.push(chunk)
  return Buffer.concat(chunks)
}

/** A running node adds usage on a timer, so two backups of the same data can differ in it. */
export function withoutUsage(records: readonly BackupRecord[]): BackupRecord[] {
  return records.filter(({ type }) => type !== 'usage')
}

export async function recordsOf(source: BackupSource): Promise<BackupRecord[]> {
  const records: BackupRecord[] = []
  for await (const part of readBackup(FORMAT, source)) if (part.type === 'records') records.push(...part.records)
  return withoutUsage(records)
}
