/**
 * A connector exchanges messages with a remote system. Its topics are divided into partitions. This file defines the
 * interfaces between its four parts:
 * - A driver speaks the protocol of the remote system.
 * - A queue stores the outgoing messages of one partition.
 * - A runner moves messages between one queue and the driver.
 * - The manager starts the runners on the right nodes.
 */

import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { HttpEnvironment } from '../base/net/http-client.ts'
import type { OptionTable, OptionValues } from '../base/options/option.ts'
import type { CivilMs } from '../base/time/civil-time.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import type { NodeId, TenantId } from '../domain/ids.ts'
import type { Message } from '../domain/message.ts'
import type { DropReason } from '../events/index.ts'
import type { DeadLetter, NewDeadLetter } from '../inbox/index.ts'
import type { CommonOptions, DefinitionProblem, OUT_RULE_OPTIONS, TLS_OPTIONS } from './options.ts'

/**
 * A connector's validated settings, with every default filled in. They include secrets, so pass them through
 * `redactDefinition` before showing them. Each kind extends this type with its own options.
 */
export type ConnectorDefinition = CommonOptions & {
  type: string
  out: readonly (OptionValues<typeof OUT_RULE_OPTIONS> & { localPrefix?: string | null })[]
  in?: readonly object[]
  events?: { types: readonly string[] }
  tls: OptionValues<typeof TLS_OPTIONS>
}

/** Everything that the rest of FlockMQ knows about one kind of connector. Keys are option paths, such as `tls.ca`. */
export interface ConnectorKind<Definition extends ConnectorDefinition = ConnectorDefinition> {
  label: string
  description: string
  /** The kind's options, in addition to the common ones. */
  options: OptionTable
  /** Checks the kind's rules that involve several options. Each option on its own is already valid. */
  check(definition: Definition): DefinitionProblem[]
  /** Imports the driver on first use, so that a node loads only the libraries of the connectors that it runs. */
  loadDriver(): Promise<ConnectorDriver<Definition>>
  /**
   * The feature gate that must be open to store such a connector. A kind that the previous release lacks needs one.
   * @internal
   */
  gate?: Gate
  /** Whether the driver needs the matching rule to find the destination of a message or event. */
  sendsByRule: boolean
  /**
   * True if the password is the only secret in the kind's URLs. Otherwise a lone user name and the query values may be
   * tokens, and are masked wherever they occur in an error message.
   */
  urlHasNoToken?: true
  /** Returns the likely mistakes in a valid definition's URL, given its `tls` options. */
  urlWarnings?(url: string, tls: unknown): string[]
  /** The keys that select the external system, or the account in it. */
  destinationKeys: readonly string[]
  /** The keys that select where inbound messages wait in the external system, and what changing them does. */
  source?: { keys: readonly string[]; warning: string }
  /** The keys that most connectors need, which a form shows first. The first is the top-level key of the address. */
  connectionKeys: readonly string[]
  addressExample: string
  /** Form labels for options whose key does not read well. The options of a rule go by their name alone. */
  optionLabels?: Readonly<Record<string, string>>
}

/** The options that one update has removed from a definition: `out` rules, and `events`. */
export type FormerRules = { out: ConnectorDefinition['out']; events?: object }

/** A connector as the cluster stores it. */
export interface Connector<Definition extends ConnectorDefinition = ConnectorDefinition> {
  tenant: TenantId
  /** Unique within the tenant: 1 to 64 letters, digits, `_` and `-`. */
  name: string
  /**
   * The connector's id: random letters and digits, chosen when it is created. A connector that is deleted and created
   * again gets a new id.
   */
  id: string
  /** The connector's version, which starts at 1 and increases with every change to the connector. */
  version: number
  source: 'config' | 'api'
  paused: boolean
  definition: Definition
  /**
   * The definition with the rules that updates have removed in place of its own, newest first. A queued message that
   * matches no current rule is sent by the first of these that matches it.
   */
  formerDefinitions?: readonly Definition[]
  /** The id of the cluster that a restored bridge comes from. It replaces this cluster's id in the default client id. */
  originCluster?: string | undefined
  /** The client id of the persistent session that a bridge has opened at the remote broker. */
  remoteSession?: string | undefined
}

// Drivers: the protocol code for each type of remote system

/** A message that a connector has to send to the remote system. Its buffers stay valid until it is acknowledged. */
export interface OutboundMessage {
  /**
   * The message's id, which the remote system can use as an idempotency key. It is unique in the cluster, and stays the
   * same when any node redelivers the message.
   */
  id: string
  /**
   * Whether this is an MQTT message or a client event. For an event, the topic is the event type and the payload is the
   * event as JSON.
   */
  kind: 'message' | 'event'
  /** When the broker accepted the message. Drivers report this, and never the message's `timestamp`. */
  timeMs: CivilMs
  message: Message
  /** Set for a retained message that a bridge offers again at every connect. */
  isResent?: true
}

/**
 * The result of a connector's attempt to send one message to the remote system.
 * - null: the remote system has acknowledged it.
 * - `rejected`: it cannot be sent, or the remote system does not accept it, for the given reason.
 * - `deferred`: the caller must immediately offer it again, in the next call of `send`.
 *
 * A connector may defer messages only if it sends one batch at a time (`batchesMax` is 1). To keep their order, it must
 * also defer all later messages of the same topic. It must not defer a message indefinitely.
 */
export type SendResult = null | Rejection | 'deferred'

export interface Rejection {
  /** The reason. It is logged and shown in the status, so it must not quote the payload. */
  rejected: string
  /** The remote system's own words, which may quote the payload. Only the dead letter carries them. */
  detail?: string
  /**
   * Set if the remote system has refused the message, and may be refusing all. The caller may then offer it again, as a new
   * object with the same id. Without it, the driver knows that the message itself is at fault.
   */
  isRefusal?: true
}

/** Returns the result of a message from the records or rows that it became. An undefined outcome is still open. */
export function resultOf(parts: readonly { outcome: null | Rejection | undefined }[]): SendResult {
  if (parts.length === 0) return { rejected: 'No mapping of the connector matches the message any more' }
  if (parts.some(({ outcome }) => outcome === undefined)) return 'deferred'
  const rejection = parts.find(({ outcome }) => outcome !== null)?.outcome ?? null
  if (!rejection?.isRefusal || parts.every(({ outcome }) => outcome !== null)) return rejection
  // Offering the message again would repeat the parts that were accepted.
  const { isRefusal: _, ...final } = rejection
  return final
}

/** A message that a connector received from the remote system. Its topic is already mapped to the local topic. */
export type InboundMessage = Omit<Message, 'timestamp' | 'publisher'>

/** The permanent failure of an inbound message. Its dead letter keeps the `timestamp`, which precedes those of later messages. */
export class InboundRefusal extends BrokerError {
  readonly timestamp: number

  constructor(cause: Error, timestamp: number) {
    super('INVALID_ARGUMENT', cause.message, { cause })
    this.timestamp = timestamp
  }
}

/**
 * A temporary failure for which the remote system has said how long to wait before a retry. A connector driver's other
 * errors are retried too.
 */
export class RetryAfterError extends BrokerError {
  readonly retryAfterMs: number
  /** True if the remote system blames its own state, as with HTTP status 503, and not the request. */
  readonly reportsOutage: boolean

  constructor(message: string, retryAfterMs: number, reportsOutage = true) {
    super('UNAVAILABLE', message)
    this.retryAfterMs = retryAfterMs
    this.reportsOutage = reportsOutage
  }
}

/** How long a message for which the remote system reports an outage is only retried, before later ones are tried. */
export function outageGraceMs({ retry }: ConnectorDefinition): number {
  return 12 * retry.delayMsMax
}

/** Returns those of the `later` messages that can be sent ahead of a failing one without changing the order of a topic. */
export function nextInOtherTopics(failing: OutboundMessage, later: readonly OutboundMessage[]): OutboundMessage[] {
  const topics = new Set([failing.message.topic])
  return later.filter(({ message }) => !topics.has(message.topic) && topics.add(message.topic))
}

export interface DriverContext<Definition extends ConnectorDefinition = ConnectorDefinition> {
  connector: Connector<Definition>
  /** The id of this cluster. MQTT bridges use it in their default client ids. */
  clusterId: string
  clock: Clock
  logger: Logger
  /** The node's proxy and User-Agent settings. */
  httpEnvironment?: HttpEnvironment | undefined
  /** Aborts the driver's `open` or `test` call when it times out or the connector is stopped on this node. */
  signal: AbortSignal
}

export interface OpenContext<Definition extends ConnectorDefinition = ConnectorDefinition>
  extends DriverContext<Definition> {
  /** Which of the connector's parallel connections this is, from 0 to `definition.partitions - 1`. */
  partition: number
  /**
   * Publishes a message from the remote system in the connector's tenant. Messages are published in call order.
   * Resolves once FlockMQ has accepted the message or given up on it permanently. Only then may the driver acknowledge
   * the message to the remote system.
   *
   * If the promise rejects, the connection is closed. The driver must limit the number of pending calls.
   */
  receive(message: InboundMessage): Promise<void>
  /** Like `receive`, for a message that cannot be converted. It becomes a dead letter with this reason. */
  reject(message: InboundMessage, reason: string): Promise<void>
  /** Counts a message from the remote system that is dropped on purpose, without a dead letter. */
  discard(message: Pick<Message, 'topic' | 'qos'>, reason: DropReason): void
  /**
   * A connector's driver calls this when its connection to the remote system fails outside of a `send` call. The
   * connection is then closed and opened again.
   */
  lost(error: Error): void
  /**
   * Reports that the connection has a persistent session at the remote system, or none if `clientId` is null. A session
   * that was opened before and is not resumed counts as lost.
   */
  sessionOpened(clientId: string | null, isResumed: boolean): void
  /**
   * Returns the messages that have been read from the queue and wait behind the batches in flight, and starts to read
   * more for the next call. A driver can compare a failing message with them.
   */
  readAhead(): OutboundMessage[]
  /** Logs a problem that does not stop the connection, and shows it as the partition's last error. */
  warn(message: string, problem: string): void
  /** Reports which inbound filters or topics the remote system refuses now, and why. Null if it refuses none. */
  refused(problem: string | null): void
}

export interface SendLimits {
  /** Maximum messages in one batch. */
  messagesMax: number
  /** Maximum payload bytes in one batch. A larger message is sent alone. */
  bytesMax: number
  /**
   * Maximum number of concurrent calls of the connector's `send`. If it is above 1, the batches must still be sent to
   * the remote system in the order of the calls.
   */
  batchesMax: number
}

export interface RemoteConnection {
  readonly limits: SendLimits
  /** Resolves with one result per message. If it throws, its messages are sent again later, possibly in smaller batches. */
  send(messages: readonly OutboundMessage[]): Promise<readonly SendResult[]>
  /**
   * Whether a failure or timeout of `send` may have been caused by the content of a message. If so, a message that
   * keeps failing while the remote system accepts later ones becomes a dead letter. Only for `batchesMax` 1.
   */
  mayBeCausedByMessage?(error: unknown): boolean
  /** Aborts the connection immediately. Pending `send` calls reject. */
  close(): void
}

/**
 * Connects to one type of remote system. A driver leaves retries and reconnects to its caller. Its errors must
 * not contain secrets, or text from the remote system that may quote a payload.
 */
export interface ConnectorDriver<Definition extends ConnectorDefinition = ConnectorDefinition> {
  open(context: OpenContext<Definition>): Promise<RemoteConnection>
  /**
   * Checks, without side effects, that the remote system is reachable and accepts the credentials. Otherwise throws an
   * error that gives the cause.
   */
  test(context: DriverContext<Definition>): Promise<void>
}

// Queues: storage for the messages that a connector has yet to send

export interface Backlog {
  messages: number
  /** Total size in bytes of the messages in one of a connector's queues. Limited by `backlog.bytesMax`. */
  bytes: number
  /** Age of the oldest queued message, or null if the queue is empty. */
  oldestAgeMs: number | null
  /** The number of messages that were dropped because the queue was full. */
  dropped: number
}

/**
 * The stored queue of outgoing messages for one partition of a connector. Only one owner at a time can have it open.
 */
export interface PartitionQueue {
  /**
   * Returns the next unread messages of the queue, waiting until there is at least one. Only one call may be pending at
   * a time. Rejects once the queue is closed or another owner has taken it over.
   */
  read(messagesMax: number, bytesMax: number): Promise<OutboundMessage[]>
  /**
   * Returns the next stored messages without counting them as read, or none if there are none or the queue cannot be read now.
   * @param afterId the id of a message that an earlier call returned, or null to begin with the oldest unacknowledged one
   */
  peek(afterId: string | null): Promise<OutboundMessage[]>
  /** Acknowledges the next `count` messages in the order in which they were read, which removes them from the queue. */
  acknowledge(count: number): void
  /**
   * Counts a message as dropped because it expired before it could be sent. The caller must still acknowledge the
   * message to remove it from the queue.
   */
  reportExpired(message: Message): void
  /** Counts a message that the remote system has accepted in its tenant's usage. */
  reportSent?(message: Message): void
  /** Called each time the partition has connected to the remote system. */
  connected?(): void
  /** Counts an inbound or outbound message as dropped without a dead letter. */
  reportDropped(message: Pick<Message, 'topic' | 'qos'>, reason: DropReason): void
  /** Tries to persist which messages were acknowledged, then gives up ownership of the queue. Never rejects. */
  close(): Promise<void>
}

export interface ConnectorDeadLetter extends Pick<NewDeadLetter, 'cause' | 'detail' | 'id'> {
  /**
   * Decides how it is retried. `message` and `event` are outbound. FlockMQ has refused an `inbound` one. An `unconverted` one
   * has no local form, and cannot be retried. These names are stored.
   */
  kind: OutboundMessage['kind'] | 'inbound' | 'unconverted'
}

export interface ConnectorQueues {
  /**
   * Creates or updates a connector's queues and the subscription routes that fill them. Resolves once the routes are in
   * effect. Idempotent.
   */
  ensure(connector: Connector): Promise<void>
  /** Deletes all queues of a connector, with their messages and subscription routes. Idempotent. */
  remove(connector: Connector): Promise<void>
  /**
   * Opens the queue of a connector partition for exclusive use, which revokes any previous owner's access. `lost` is
   * called at most once, if this caller's access is revoked in turn.
   */
  open(connector: Connector, partition: number, lost: (error: Error) => void): Promise<PartitionQueue>
  /**
   * Returns the backlog of unsent messages in one of a connector's queues. Works on any node, even if no node has the
   * queue open.
   */
  backlog(connector: Connector, partition: number): Promise<Backlog>
  /**
   * Publishes a message in this cluster on behalf of a connector: one received from the remote system, or the
   * notification of a dead letter. The message is never routed back to the same connector.
   */
  publish(connector: Connector, message: InboundMessage): Promise<void>
  /**
   * Stores a dead letter. Returns false while the feature gate `dead-letter-queues` is closed. Throws OVERLOADED if the
   * connector's dead letters are stopped because disk space is short.
   */
  addDeadLetter(connector: Connector, message: Message, letter: ConnectorDeadLetter): Promise<boolean>
  /** Queues an outbound dead letter again, or publishes an inbound one. Throws INVALID_ARGUMENT if that cannot succeed. */
  retryDeadLetter(connector: Connector, letter: DeadLetter): Promise<void>
  /** Receives the cluster's connectors on every node, whenever they change. */
  setConnectors(connectors: readonly Connector[]): void
}

// The following types describe runners. A runner moves messages from a connector's queue to the remote system.

export interface PartitionStatus {
  tenant: TenantId
  name: string
  partition: number
  state: 'starting' | 'connecting' | 'connected' | 'retrying' | 'stopped'
  /** When the state last changed, in milliseconds since 1970. */
  sinceMs: number
  lastError: { message: string; timeMs: number } | null
  /** Which inbound filters or topics the remote system refuses on the current connection, and why. */
  refusal: string | null
  /** This counter and those below restart at 0 whenever the connector partition is started on a node. */
  sent: number
  received: number
  deadLetters: number
  retries: number
  sessionsLost: number
}

/**
 * Moves messages between one of a connector's queues and the remote system until it is stopped. It retries with backoff
 * after any failure, even if the queue was taken over in the meantime.
 */
export interface PartitionRunner {
  status(): PartitionStatus
  /** Closes the connection to the remote system and the queue of outgoing messages. Never rejects. */
  stop(): Promise<void>
}

/**
 * Starts the loop that moves one connector partition's messages on this node. It is restarted when the connector's
 * definition changes.
 */
export type StartRunner = (connector: Connector, partition: number) => PartitionRunner

// The following types describe the connector manager. It assigns connectors to nodes and serves the admin operations.

/** A connector as users see it. */
export interface ConnectorView
  extends Omit<Connector, 'definition' | 'formerDefinitions' | 'originCluster' | 'remoteSession'> {
  type: string
  /** The definition with its secrets masked. */
  definition: Record<string, unknown>
  /** Set while it does not run because its tenant is not active. */
  isSuspended?: true
  /** The node that each partition is assigned to. Null while the connector is paused or no node is eligible. */
  nodes: (NodeId | null)[]
}

/**
 * The operations on connectors, available on every node. `input` is an unvalidated definition, as in the configuration
 * file. They throw INVALID_ARGUMENT (with the key and the cause), NOT_FOUND, CONFLICT or a temporary error.
 */
export interface ConnectorControl {
  /** Lists the connectors of one tenant, or of all tenants if it is null. */
  list(tenant: TenantId | null): Promise<ConnectorView[]>
  get(tenant: TenantId, name: string): Promise<ConnectorView>
  create(
    tenant: TenantId,
    name: string,
    input: unknown,
    paused?: boolean,
    originCluster?: string,
    isRestore?: boolean,
  ): Promise<ConnectorView>
  /**
   * Replaces a connector's definition. A secret that is omitted or masked in `input` keeps its stored value. A secret
   * that is set to null is removed. `warnings` says how the change affects queued messages.
   * @param version the version that the stored connector must have
   */
  update(
    tenant: TenantId,
    name: string,
    input: unknown,
    version?: number,
  ): Promise<ConnectorView & { warnings: string[] }>
  setPaused(tenant: TenantId, name: string, paused: boolean): Promise<ConnectorView>
  /** Makes a bridge use the default client id that it had in another cluster, and reconnects it. */
  setOriginCluster(tenant: TenantId, name: string, clusterId: string): Promise<void>
  /**
   * Adds rules for a restored backlog behind the connector's own removed rules. Returns false if not all of them can be
   * stored.
   */
  addFormerRules(tenant: TenantId, name: string, rules: readonly FormerRules[]): Promise<boolean>
  /** Stores {@link Connector.remoteSession}, so that a lost session is also detected after a restart or failover. */
  setRemoteSession(connector: Connector, clientId: string | null): Promise<void>
  /** Deletes the connector and its backlog. */
  delete(tenant: TenantId, name: string): Promise<void>
  /**
   * Tests a connector's connection from this node, and throws with the cause if it fails.
   * @param input the definition to test; default: the stored one
   */
  test(tenant: TenantId, name: string, input?: unknown): Promise<void>
  /** See {@link ConnectorQueues.retryDeadLetter}. */
  retryDeadLetter(tenant: TenantId, name: string, letter: DeadLetter): Promise<void>
  /** Returns the backlog of unsent messages in each of a connector's queues (one per partition). */
  backlogs(tenant: TenantId, name: string): Promise<Backlog[]>
  /** This node's cached copy of the cluster's connectors. Needs no quorum. */
  known(): ConnectorView[]
  /** Returns the status of each connector partition that runs on this node. */
  localStatus(): PartitionStatus[]
}
