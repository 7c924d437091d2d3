// Generated from proto/flockmq/backup/v1/backup.proto by `npm run proto`. Do not edit.

/** The first block of a backup. */
export interface Header {
  /** A random id that distinguishes this backup from all others. */
  id: string
  /** When the backup began, as Unix time in ms. */
  createdAtMs: number
  /** What wrote the backup, such as "flockmq 0.2.0". */
  source: string
  /** The only tenant in the backup. Absent in a backup of a whole cluster. */
  tenant: string | null
  /** The id of the cluster that was backed up. Absent in a salvaged or imported backup, and in one of an earlier release. */
  cluster: string | null
  /**
   * When the backup began by the cluster's own clock, as Unix time in ms. Absent before
   * 0.7.0, and in a salvaged or imported backup.
   */
  clusterTimeMs: number | null
}

/** The last block of a backup. */
export interface Trailer {
  /** The number of records of each type, in the order of the fields of Record. Zeros at the end may be omitted. */
  counts: readonly number[]
  /** The SHA-256 hash of all bytes before this block. */
  sha256: Uint8Array
}

/** A block of records. */
export interface RecordBlock {
  records: readonly Record[]
}

/**
 * One item of a backup. A service may declare further field numbers in its backup stage: 13 is a Definition with
 * the rules of one tenant, and 14 one with a declared group.
 */
export interface Record {
  setting: Setting | null
  row: Row | null
  connector: Connector | null
  session: Session | null
  subscription: Subscription | null
  group: Group | null
  connectorQueue: ConnectorQueue | null
  queued: Queued | null
  retained: Retained | null
  delayed: Delayed | null
  stream: Stream | null
  streamMessage: StreamMessage | null
  usage: Usage | null
  deadLetterQueue: DeadLetterQueue | null
}

/** What one cluster has counted for a tenant on one day. These records come last. */
export interface Usage {
  tenant: string
  /** The UTC day, such as "2027-01-31". */
  day: string
  /** Tells apart the clusters that counted, and successive tenants of one name. Hexadecimal. */
  account: string
  /** When the tenant was deleted, as Unix time in ms. Absent for a current tenant. */
  deletedAtMs: number | null
  messagesIn: number
  bytesIn: number
  messagesOut: number
  bytesOut: number
  connectedMs: number
  storedByteSeconds: number
  /** The last level of the day. */
  storedBytes: number
}

/** A tenant's settings, the settings for all tenants, a traffic rule or a balancer rule. */
export interface Setting {
  /** One of "tenants", "tenants-common", "tenants-in-force", "tenant-states", "traffic" and "balancer". */
  section: string
  /** In the section "tenants", the tenant. In "tenants-in-force", the tenant or "*" for all. */
  name: string
  /** JSON in UTF-8. */
  value: Uint8Array
}

/** A user, role, API token or ban. */
export interface Row {
  table: string
  /** Empty if the row belongs to no tenant. */
  tenant: string
  name: string
  /** The value as the cluster stores it. */
  value: Uint8Array
  /**
   * For a user that `firstUser` has named: true if the file gave it its password, and false if a command did. Absent if
   * that is unknown, as before 0.7.0.
   */
  hasPasswordOfFile: boolean | null
}

/** A tenant's entry in a service's section of the cluster metadata. Each such service has its own field number in Record. */
export interface Definition {
  tenant: string
  name: string
  /** In the service's own encoding. */
  value: Uint8Array
}

/** The definition of a connector. */
export interface Connector {
  tenant: string
  name: string
  paused: boolean
  /** The definition as JSON. */
  definition: string
  /** True if the secrets in the definition were replaced by a placeholder. */
  redacted: boolean
  /**
   * For an MQTT bridge with a session at the remote broker: the id of the cluster that its default client id is derived
   * from.
   */
  originCluster: string | null
  /** The outbound rules that updates have removed, which queued messages may still need: a JSON list, newest first. */
  formerRules: string | null
  /**
   * Set if a backlog limit of 1,000,000 messages or 1 GiB was chosen. Otherwise it is the default of releases up to 0.8.0,
   * and a restore removes it (feature gate `lifted-limits`).
   */
  areLimitsChosen: boolean | null
}

/** A persistent session. Its Subscription records follow it, and then its Queued records. */
export interface Session {
  tenant: string
  clientId: string
  /** The user of the most recent connection. */
  user: string
  /** The address of the most recent connection. */
  address: string
  /** The protocol level of the most recent connection: 3 (MQTT 3.1), 4 (3.1.1) or 5. */
  protocol: number
  /** The Session Expiry Interval. 4294967295 means that the session never expires. */
  expirySeconds: number
  /** When the session went offline, as Unix time in ms. Absent if its client was connected. */
  disconnectedAtMs: number | null
  /** Absent if the tenant's settings apply. */
  limits: Limits | null
  /** The packet ids of the client's QoS 2 publishes that await PUBREL, oldest first. */
  receivedPacketIds: readonly number[]
  /** True if a token, webhook, database or plugin has bound the user to this client id. */
  ownsClientId: boolean | null
  /** True if the session's cluster is from before release 0.4.0, so that its tenant's "sessionOwner" defaulted to client-id. */
  predatesOwners: boolean | null
  /** The auth provider of the user, such as "builtin" or "jwt", if it is known. */
  provider: string | null
}

/** The limits of a session or of a shared subscription's queue. */
export interface Limits {
  messagesMax: number
  bytesMax: number
  /** True if a full queue drops the newest message instead of the oldest. */
  dropNewest: boolean
  /** True if QoS 0 messages are queued while the client is offline. */
  queueQos0: boolean
  /** Maximum subscriptions of a session. 0 for a shared subscription. */
  filtersMax: number
  /** True if a full queue refuses publishers. `drop_newest` is then set too, for the releases without this field. */
  refuses: boolean | null
}

/** A subscription of a persistent session. */
export interface Subscription {
  tenant: string
  clientId: string
  /** The topic filter. With the prefix $share/ or $oshare/, it makes the session a member of that group. */
  filter: string
  qos: number
  noLocal: boolean
  retainAsPublished: boolean
  /** The MQTT 5 Subscription Identifier, or 0 for none. */
  subscriptionId: number
  /** Only for a $stream subscription. */
  position: StreamPosition | null
}

/** Where a $stream subscription continues. */
export interface StreamPosition {
  /** The id of the stream. */
  id: string
  /** The next offset in each partition. */
  offsets: readonly number[]
}

/** The queue of a shared subscription. Its Queued records follow it. */
export interface Group {
  tenant: string
  /** The filter with its prefix, such as $share/workers/jobs/#. */
  filter: string
  /** Absent if the tenant's settings apply. */
  limits: Limits | null
}

/** One partition of a connector's queue. Its Queued records follow it. */
export interface ConnectorQueue {
  tenant: string
  name: string
  /** Counted from 0. */
  partition: number
  partitions: number
}

/** The dead letters of a connector, of a rule, or of a tenant's delayed messages. Its Queued records follow it. */
export interface DeadLetterQueue {
  tenant: string
  /** $connector/NAME, $rule/NAME or $delayed. */
  name: string
}

/** An entry in the queue of the preceding Session, Group, ConnectorQueue or DeadLetterQueue. */
export interface Queued {
  /** The position in the queue, from 1. It increases with every entry and may have gaps. */
  sequence: number
  /** Absent if the client has received this QoS 2 message and only PUBREL and PUBCOMP remain. */
  message: Message | null
  /** The QoS of the delivery. */
  qos: number
  /** The RETAIN flag of the delivery. */
  retain: boolean
  /** True for a retained message that was queued because of a new subscription. */
  standing: boolean
  subscriptionIds: readonly number[]
  /** The packet id under which the entry may have been sent, or 0. In a session it is 1 + sequence % 32767. */
  packetId: number
  /** In a group: the client id of the member to which the QoS 2 delivery under `packet_id` has begun. */
  member: string
  /** Set if the entry is a dead letter. */
  deadLetter: DeadLetter | null
}

/** The attempts of a dead letter, and how the last one failed. */
export interface DeadLetter {
  attempts: number
  /** connection-lost, ack-timeout, rejected, too-large, not-authorized, unpublishable, rule-failed or overdue. */
  reason: string
  client: string
  /** As Unix time in ms. */
  failedAtMs: number
  /** Present in a DeadLetterQueue. */
  extension: DeadLetterExtension | null
}

/** Why a message is in a DeadLetterQueue. */
export interface DeadLetterExtension {
  /** It does not quote the payload. */
  cause: string
  /** Further text, which may quote the payload. */
  detail: string
  /** What the queue's owner needs for a retry. */
  context: string
}

/** The retained message of a topic. */
export interface Retained {
  tenant: string
  message: Message
}

/** A delayed message that is not published yet. */
export interface Delayed {
  tenant: string
  /** 36 hexadecimal digits. */
  id: string
  /** When the message is published, as Unix time in ms. */
  dueMs: number
  /** Its topic has no $delayed prefix, and its Message Expiry Interval counts from when it is published. */
  message: Message
  /** Absent if the message came from the API or a plugin. */
  sender: Sender | null
}

/** The client that sent a delayed message. It is authorized again when the message is due. */
export interface Sender {
  user: string
  /** The listener that accepted the client, if that has its own auth provider. */
  listener: string
  /** The client's IP address, or empty if it has none. */
  address: string
  /** The SHA-256 fingerprint of the client's certificate, or empty if it has none. */
  fingerprint: string
}

/** The definition of a stream. Its StreamMessage records follow it, ordered by partition and offset. */
export interface Stream {
  tenant: string
  name: string
  /** The id that the stream had in the cluster. Positions refer to it. */
  id: string
  filters: readonly string[]
  retentionMs: number
  retentionBytes: number
  /** One for each partition: the offset at which the backup of the partition ends, exclusive. */
  nextOffsets: readonly number[]
  /**
   * Set if a `retention_bytes` of 10 GiB was chosen. Otherwise it is the default of releases up to 0.8.0, and a restore
   * removes it (feature gate `lifted-limits`).
   */
  areLimitsChosen: boolean | null
}

/** A message that the preceding Stream has recorded. */
export interface StreamMessage {
  /** Counted from 0. */
  partition: number
  offset: number
  /** When the message was recorded, as Unix time in ms. */
  timeMs: number
  message: Message
}

/** An application message as it was published. */
export interface Message {
  topic: string
  payload: Uint8Array
  qos: number
  retain: boolean
  /** The MQTT 5 properties that are forwarded to subscribers, in MQTT's encoding, without the length prefix. */
  properties: Uint8Array
  /** The Message Expiry Interval, counted from `timestamp`. Absent if the message never expires. */
  expirySeconds: number | null
  /** When the broker accepted the message: Unix time in ms, times 1024, plus a counter. */
  timestamp: number
  /** The client id of the publisher, or empty if there is none. */
  publisher: string
  /** The command of a request is withdrawn this many ms before the end of `expiry_seconds`. Absent for other messages. */
  withdrawEarlyMs: number | null
}
