/**
 * The interfaces between the four parts of a connector: the driver of its type, the queue of each partition, the runner
 * that joins the two, and the manager that starts runners on the right nodes.
 */
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { NodeId, TenantId } from '../base/ids.ts'
import type { HttpEnvironment } from '../base/io/http-environment.ts'
import type { Logger } from '../base/logging.ts'
import type { Message } from '../base/message.ts'
import type { HttpDefinition } from './http/definition.ts'
import type { KafkaDefinition } from './kafka/definition.ts'
import type { MqttDefinition } from './mqtt/definition.ts'

/** A validated definition with every default filled in. It holds secrets: show it only through `redactDefinition`. */
export type ConnectorDefinition = MqttDefinition | KafkaDefinition | HttpDefinition
export type ConnectorTypeName = ConnectorDefinition['type']

/** A connector as the cluster stores it. */
export interface Connector<Definition extends ConnectorDefinition = ConnectorDefinition> {
  tenant: TenantId
  /** Unique within the tenant: 1 to 64 letters, digits, `_` and `-`. */
  name: string
  /** Random letters and digits, chosen at creation. A connector that is deleted and created again gets a new id. */
  id: string
  /** Starts at 1 and increases with every change. */
  version: number
  source: 'config' | 'api'
  paused: boolean
  definition: Definition
}

// Drivers

/** A message from a partition's queue. Its buffers stay valid until it is acknowledged. */
export interface OutboundMessage {
  /** Unique in the cluster, and the same on every redelivery by any node. Usable as an idempotency key. */
  id: string
  /** A client event has its type as the topic and its JSON as the payload. */
  kind: 'message' | 'event'
  message: Message
}

/**
 * The result of sending one message to the remote system.
 * - null: the remote system has acknowledged it.
 * - `rejected`: the reason why the remote system will never accept it.
 * - `deferred`: the message is passed to the next `send`, without a delay.
 *
 * A driver may defer only if `batchesMax` is 1. It must then defer all later messages of the same topic too. It must
 * not defer a message indefinitely.
 */
export type SendResult = null | { rejected: string } | 'deferred'

/** A message from the other side, with its local topic. */
export type InboundMessage = Omit<Message, 'timestamp' | 'publisher'>

/**
 * A temporary failure for which the remote system has said how long to wait before a retry. A connector driver's other
 * errors are retried too.
 */
export class RetryAfterError extends BrokerError {
  readonly retryAfterMs: number

  constructor(message: string, retryAfterMs: number) {
    super('UNAVAILABLE', message)
    this.retryAfterMs = retryAfterMs
  }
}

export interface DriverContext<Definition extends ConnectorDefinition = ConnectorDefinition> {
  connector: Connector<Definition>
  /** Identifies this cluster in origin marks and in default client ids. */
  clusterId: string
  clock: Clock
  logger: Logger
  /** The node's proxy and User-Agent settings. */
  httpEnvironment?: HttpEnvironment | undefined
  /** Aborts `open` or `test`, at the timeout or when the runner stops. */
  signal: AbortSignal
}

export interface OpenContext<Definition extends ConnectorDefinition = ConnectorDefinition>
  extends DriverContext<Definition> {
  /** From 0 to `definition.partitions - 1`. */
  partition: number
  /**
   * Publishes a message in the connector's tenant, in the order of the calls. Resolves once FlockMQ has acknowledged it
   * or set it aside permanently; only then may the driver acknowledge it to the other side. After a rejection, the
   * runner closes the connection. The driver bounds the number of pending calls.
   */
  receive(message: InboundMessage): Promise<void>
  /** Reports that the connection has failed outside of a `send`. The runner then closes it and reconnects. */
  lost(error: Error): void
}

export interface SendLimits {
  /** Maximum messages in one batch. */
  messagesMax: number
  /** Maximum payload bytes in one batch. A larger message is sent alone. */
  bytesMax: number
  /** Maximum concurrent `send` calls. Above 1, the driver must keep their order. */
  batchesMax: number
}

export interface RemoteConnection {
  readonly limits: SendLimits
  /** Resolves with one result per message. If it throws, the whole batch is sent again later. */
  send(messages: readonly OutboundMessage[]): Promise<readonly SendResult[]>
  /** Aborts the connection immediately. Pending `send` calls reject. */
  close(): void
}

/** The I/O of one connector type. It neither retries nor reconnects, and its errors contain no secret. */
export interface ConnectorDriver<Definition extends ConnectorDefinition = ConnectorDefinition> {
  open(context: OpenContext<Definition>): Promise<RemoteConnection>
  /** Checks reachability and credentials without side effects. Throws with the cause. */
  test(context: DriverContext<Definition>): Promise<void>
}

// Queues

export interface Backlog {
  messages: number
  /** Total bytes of the messages in the partition's queue, limited by `backlog.bytesMax`. */
  bytes: number
  /** Age of the oldest queued message, or null if the queue is empty. */
  oldestAgeMs: number | null
  /** Messages that a full queue has dropped. */
  dropped: number
}

/** The queue of one partition, opened by its only owner. */
export interface PartitionQueue {
  /**
   * Returns the next messages after those already read, waiting until there is at least one. One call at a time.
   * Rejects once the queue is closed or lost.
   */
  read(messagesMax: number, bytesMax: number): Promise<OutboundMessage[]>
  /** Removes the oldest `count` messages that were read and are not yet acknowledged. */
  acknowledge(count: number): void
  /** Counts a message as dropped because it expired before it could be sent. It must still be acknowledged. */
  reportExpired(message: Message): void
  /** Persists the acknowledgements, if possible, and releases the queue. Never rejects. */
  close(): Promise<void>
}

export interface ConnectorQueues {
  /** Creates or updates the queues and their routes, and resolves once the routes are in effect. Idempotent. */
  ensure(connector: Connector): Promise<void>
  /** Deletes the queues, with their messages and routes. Idempotent. */
  remove(connector: Connector): Promise<void>
  /** Takes a partition's queue over, and fences its previous owner. `lost` is called at most once, if this owner is fenced. */
  open(connector: Connector, partition: number, lost: (error: Error) => void): Promise<PartitionQueue>
  /** Reads a partition's backlog. Works on any node, also while no node has the queue open. */
  backlog(connector: Connector, partition: number): Promise<Backlog>
  /** Publishes an inbound message or a dead letter. It is never routed to this connector's own queues. */
  publish(connector: Connector, message: InboundMessage): Promise<void>
  /** Receives the cluster's connectors on every node, whenever they change. */
  setConnectors(connectors: readonly Connector[]): void
}

// Runners

export interface PartitionStatus {
  tenant: TenantId
  name: string
  partition: number
  state: 'starting' | 'connecting' | 'connected' | 'retrying' | 'stopped'
  /** When the state last changed, in milliseconds since 1970. */
  sinceMs: number
  lastError: { message: string; timeMs: number } | null
  /** The counters start at 0 with each runner. */
  sent: number
  received: number
  deadLetters: number
  retries: number
}

/** Runs one partition until it is stopped. It retries every failure, including the loss of the queue, with backoff. */
export interface PartitionRunner {
  status(): PartitionStatus
  /** Closes the remote connection and the queue. Never rejects. */
  stop(): Promise<void>
}

/**
 * Starts the loop that moves one connector partition's messages on this node. It is restarted when the connector's
 * definition changes.
 */
export type StartRunner = (connector: Connector, partition: number) => PartitionRunner

// The manager

/** A connector as users see it. */
export interface ConnectorView extends Omit<Connector, 'definition'> {
  type: ConnectorTypeName
  /** The definition with its secrets masked. */
  definition: Record<string, unknown>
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
  create(tenant: TenantId, name: string, input: unknown): Promise<ConnectorView>
  /**
   * Replaces a connector's definition. A secret that is omitted or masked in `input` keeps its stored value. A secret
   * that is set to null is removed.
   */
  update(tenant: TenantId, name: string, input: unknown): Promise<ConnectorView>
  setPaused(tenant: TenantId, name: string, paused: boolean): Promise<ConnectorView>
  /** Deletes the connector and its backlog. */
  delete(tenant: TenantId, name: string): Promise<void>
  /**
   * Tests a connector's connection from this node, and throws with the cause if it fails.
   * @param input the definition to test; default: the stored one
   */
  test(tenant: TenantId, name: string, input?: unknown): Promise<void>
  /** Reads the backlog of each partition. */
  backlogs(tenant: TenantId, name: string): Promise<Backlog[]>
  /** This node's cached copy of the cluster's connectors. Needs no quorum. */
  known(): ConnectorView[]
  /** The status of the partitions that run on this node. */
  localStatus(): PartitionStatus[]
}
