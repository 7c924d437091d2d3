/** The records of a backup. `proto/flockmq/backup/v1/backup.proto` documents their fields. */
import type { Type } from 'protobufjs'
import type { TenantId } from '../../../domain/ids.ts'
import type { Message, QoS } from '../../../domain/message.ts'
import type * as proto from '../../../rpc/generated/backup.ts'

export type BackupHeader = Omit<proto.Header, 'cluster' | 'clusterTimeMs'> & {
  cluster?: string | undefined
  clusterTimeMs?: number | undefined
}
export type BackupLimits = proto.Limits
type BackupDeadLetter = Omit<proto.DeadLetter, 'extension'> & { extension?: Partial<proto.DeadLetterExtension> }

/**
 * Builds the TypeScript type of a backup record from its protobuf message type, `Fields`. It adds a `type` tag, and
 * replaces the types of the fields listed in `Narrowed` with more specific ones.
 */
export type Typed<Name extends string, Fields, Narrowed = { tenant: TenantId }> = { type: Name } & Narrowed &
  Omit<Fields, keyof Narrowed>

/** The groups of cluster-wide settings that a backup may contain. Each is a section of the cluster metadata. */
type SettingSection =
  'tenants-common' | 'tenants' | 'tenants-in-force' | 'tenant-states' | 'traffic' | 'balancer' | 'limits'

export type SettingRecord = Typed<'setting', proto.Setting, { section: SettingSection }>
export type RowRecord = Typed<'row', proto.Row, { tenant: string; hasPasswordOfFile?: boolean }>
export type ConnectorRecord = Typed<'connector', proto.Connector>
export type SessionRecord = Typed<'session', proto.Session, { tenant: TenantId; protocol: 3 | 4 | 5 }>
export type SubscriptionRecord = Typed<
  'subscription',
  proto.Subscription,
  { tenant: TenantId; qos: QoS; position?: proto.StreamPosition }
>
export type GroupRecord = Typed<'group', proto.Group>
export type ConnectorQueueRecord = Typed<'connectorQueue', proto.ConnectorQueue>
export type DeadLetterQueueRecord = Typed<'deadLetterQueue', proto.DeadLetterQueue>
export type QueuedRecord = Typed<
  'queued',
  proto.Queued,
  { message: Message | null; qos: QoS; deadLetter?: BackupDeadLetter }
>
export type RetainedRecord = Typed<'retained', proto.Retained, { tenant: TenantId; message: Message }>

/**
 * The backup record of a session, a shared subscription, a connector's queue or a dead-letter queue. Its queued messages
 * follow it in the backup.
 */
export type QueueOwner = SessionRecord | GroupRecord | ConnectorQueueRecord | DeadLetterQueueRecord

/** The records by type. A feature adds its own with `declare module`, so that `record.type` narrows to them too. */
export interface BackupRecords {
  setting: SettingRecord
  row: RowRecord
  connector: ConnectorRecord
  session: SessionRecord
  subscription: SubscriptionRecord
  group: GroupRecord
  connectorQueue: ConnectorQueueRecord
  deadLetterQueue: DeadLetterQueueRecord
  queued: QueuedRecord
  retained: RetainedRecord
}

export type BackupRecord = BackupRecords[keyof BackupRecords]
export type RecordCounts = Record<BackupRecord['type'], number>

/** What precedes a child record in a backup. */
export interface Preceding {
  /** The last record that is not a child. */
  parent: BackupRecord | null
  /** The last child since then. */
  sibling: BackupRecord | null
  siblings: number
}

/** Declares one type of record: its encoding, its checks, its names, and how `flockmq restore` sends it. */
export interface RecordType<Own extends { type: string } = BackupRecord> {
  /** The record's `type`, and its key in the counts of a summary or report. */
  name: Own['type']
  /** Its field number in the protobuf message `Record`, which is also its position in the trailer's counts. */
  field: number
  /** Returns the protobuf message of that field. It need not be declared in backup.proto. */
  schema(): Type
  /** Builds the record from the decoded message. The default copies all fields, which is slower. */
  decode?(fields: unknown): Own
  /** The plural noun in the tables of the commands. */
  label: string
  /** If set, the progress line shows the count of these records, followed by this text. */
  progressLabel?: string
  /** Names a record in a warning or error, without its content. */
  describe(record: Own): string
  /** Returns null if the record is valid, and otherwise the problem as a noun phrase, such as "an invalid name". */
  problemOf(record: Own): string | null
  /** Returns the record's tenant, or null if it is cluster-wide. Omitted for a child that has its parent's tenant. */
  tenantOf?(record: Own): string | null
  /** Makes this a type of child records, which follow their parent. Returns null, or the problem as a clause. */
  orderProblem?(record: Own, preceding: Preceding): string | null
  /** Converts the record's own times. The timestamp of its `message` is converted without this. */
  withTimes?(record: Own, convertMs: (timeMs: number) => number): Own
  /**
   * When `flockmq restore` sends these records in a dry run before it writes. `always` is for records that a node may
   * refuse or not know, and `never` for those that cannot conflict. By default, it does so if a conflict must fail it.
   */
  precheck?: 'always' | 'never'
  /** Types with the same value may share a restore batch. Default: the name. */
  batch?: string
  /** Maximum records after which a batch takes no further parent, for records that take several Raft commits each. */
  batchMax?: number
  /** Whether a record must be in the same restore batch as the one before it. */
  staysWith?(record: Own, previous: BackupRecord): boolean
  /** Maximum records of this type that `flockmq restore` accepts, because it keeps something of each in memory. */
  countMax?: number
  /** An option of a restore that is sent only with these records, because an older node would refuse it. */
  option?: string
}

/** A summary of a complete backup: its header, record counts, size and checksum. */
export interface BackupSummary {
  header: BackupHeader
  counts: RecordCounts
  /** The size of the whole backup. */
  bytes: number
  /** The SHA-256 hash that is stored at the end of the backup, in hexadecimal. */
  checksum: string
}
