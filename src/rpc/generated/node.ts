// Generated from proto/flockmq/node/v1/node.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/**
 * Status, ranges and maintenance. Every node serves it, and any node answers for the whole cluster.
 * Wherever a request names a node, it takes the node's name, its id or a prefix of its id.
 */
export interface NodeRpc {
  /** Returns the listeners, cluster and health of one node. */
  getStatus(request: NodeRequest, call: CallContext): Promise<NodeStatus>
  /** Returns the counters of one node, from which the $SYS topics are computed. */
  getStatistics(request: NodeRequest, call: CallContext): Promise<Statistics>
  /** Lists the ranges with their replicas, in id order. */
  listRanges(request: ListRangesRequest, call: CallContext): Promise<ListRangesResponse>
  /** Returns one range and what the balancers will do with it next. NOT_FOUND if no node knows it. */
  getRange(request: GetRangeRequest, call: CallContext): Promise<GetRangeResponse>
  /** Splits or merges a range, transfers its leadership or moves one of its replicas. */
  changeRange(request: ChangeRangeRequest, call: CallContext): Promise<ChangeRangeResponse>
  /** Returns the drain progress of one node. */
  getDrain(request: NodeRequest, call: CallContext): Promise<Drain>
  /** Moves a node's range leaderships and clients to other nodes. ABORTED if no other node can serve the clients. */
  startDrain(request: StartDrainRequest, call: CallContext): Promise<Drain>
  /** Ends a drain, so that the node accepts clients again. */
  cancelDrain(request: NodeRequest, call: CallContext): Promise<Drain>
  /** Lists the log level of every node. */
  listLogLevels(request: ListLogLevelsRequest, call: CallContext): Promise<LogLevels>
  /** Sets the log level of one node or all nodes, until they restart. */
  setLogLevel(request: SetLogLevelRequest, call: CallContext): Promise<LogLevels>
  /** Returns each node's connections and how many a rebalance would move, without moving any. */
  getRebalance(request: RebalanceRequest, call: CallContext): Promise<Rebalance>
  /** Starts moving connections off the nodes that have too many. It does not wait for the moves to finish. */
  startRebalance(request: RebalanceRequest, call: CallContext): Promise<Rebalance>
  /** Stops moving connections on all nodes. */
  cancelRebalance(request: CancelRebalanceRequest, call: CallContext): Promise<Rebalance>
  /** Lists a tenant's quotas with their cluster-wide usage. */
  listQuotas(request: TenantRequest, call: CallContext): Promise<ListQuotasResponse>
  /** Only for nodes: lists the replicas on the called node. */
  listLocalReplicas(request: ListLocalReplicasRequest, call: CallContext): Promise<ListLocalReplicasResponse>
  /** Only for nodes: changes a range that the called node leads. Nodes are given by id. */
  changeLocalRange(request: ChangeRangeRequest, call: CallContext): Promise<ChangeRangeResponse>
  /** Only for nodes: reads, starts or cancels the drain of the called node. */
  updateLocalDrain(request: UpdateLocalDrainRequest, call: CallContext): Promise<DrainProgress>
  /** Only for nodes: reads or sets the log level of the called node. */
  updateLocalLogLevel(request: UpdateLocalLogLevelRequest, call: CallContext): Promise<LocalLogLevel>
  /** Only for nodes: returns the connections of the called node, as input for a rebalance. */
  getLocalLoad(request: GetLocalLoadRequest, call: CallContext): Promise<Load>
  /** Only for nodes: orders the called node to move connections to other nodes. */
  moveLocalConnections(request: MoveLocalConnectionsRequest, call: CallContext): Promise<MoveProgress>
  /** Only for nodes: returns a tenant's usage on the called node. */
  getLocalUsage(request: TenantRequest, call: CallContext): Promise<Usage>
  /** Only for nodes: returns what tenants use of their storage quotas in the ranges that the called node leads. */
  listLocalStoredShares(request: ListLocalStoredSharesRequest, call: CallContext): Promise<StoredShares>
}

export const NODE_PROTO: ProtoService<NodeRpc> = {
  name: 'flockmq.node.v1.Node',
  file: 'flockmq/node/v1/node.proto',
  methods: {
    getStatus: 'unary',
    getStatistics: 'unary',
    listRanges: 'unary',
    getRange: 'unary',
    changeRange: 'unary',
    getDrain: 'unary',
    startDrain: 'unary',
    cancelDrain: 'unary',
    listLogLevels: 'unary',
    setLogLevel: 'unary',
    getRebalance: 'unary',
    startRebalance: 'unary',
    cancelRebalance: 'unary',
    listQuotas: 'unary',
    listLocalReplicas: 'unary',
    changeLocalRange: 'unary',
    updateLocalDrain: 'unary',
    updateLocalLogLevel: 'unary',
    getLocalLoad: 'unary',
    moveLocalConnections: 'unary',
    getLocalUsage: 'unary',
    listLocalStoredShares: 'unary',
  },
}

export interface NodeRequest {
  /** The name or id of the node to act on. Empty means the node that receives the call. */
  node: string
}

export interface TenantRequest {
  tenant: string
}

/** A node that did not respond, so its part of the result is missing. */
export interface SilentNode {
  /** The node's name. */
  node: string
  /** Why the call to it failed. */
  error: string
}

export interface NodeStatus {
  name: string
  /** The node's id. */
  hostId: string
  /** The FlockMQ version. A build id, if any, follows after a `+`. */
  version: string
  /** The number of MQTT connections. */
  connections: number
  /** The node's tags. Traffic rules use them to direct a tenant's clients to particular nodes. */
  tags: readonly string[]
  cluster: ClusterSummary
  listeners: readonly Listener[]
  health: Health
  tolerance: FailureTolerance | null
  balancing: BalancingProgress | null
  /** Absent if the node has never found damage in its data directory. */
  damage: DamageStatus | null
  backup: BackupStatus | null
  /** The nodes of the cluster that are demoted, as this node sees them. */
  slowNodes: readonly SlowNode[]
  encryption: EncryptionStatus | null
  settings: SettingsComparison | null
}

/** The settings that should be equal on all nodes: those that differ, and the values in force. */
export interface SettingsComparison {
  /** The number of keys that differ. */
  differing: number
  /** The first 20 of them. */
  differences: readonly SettingDifference[]
  /** The number of values that the cluster has stored from configuration files. */
  storedCount: number
  /** The first 100 of them. Waiting changes come first, and then values on which files differ. */
  stored: readonly StoredValue[]
}

export interface StoredValue {
  /** The configuration key, such as `retain.replicas`. */
  key: string
  /** The value in force. Empty if it is large or may hold a secret. */
  value: string
  /** `file`, `default`, `command` or `plugin`. */
  source: string
  /** The name of the node whose file supplied the value, or empty. */
  origin: string
  /** The nodes whose file has another value than the stored one. */
  differing: readonly string[]
  /** The nodes for which a change waits, because it could delete data. */
  waitsFor: readonly string[]
  /** All of this and the remedy, for an operator to read. */
  message: string
}

export interface SettingDifference {
  /** The configuration key, such as `retain.replicas`. */
  key: string
  /** The most common value comes first. */
  values: readonly ConfiguredValue[]
  /** The key, the values, the nodes and the remedy, for an operator to read. */
  message: string
}

export interface ConfiguredValue {
  value: string
  /** The names of the nodes that have it. */
  nodes: readonly string[]
}

/** A node that leads no ranges because it is much slower than its peers, or has a failed link. */
export interface SlowNode {
  id: string
  name: string
  /** `cpu`, `network`, `disk` or `link`. */
  cause: string
  /** `demoted`, `evicting`, `withdrawn` or `returning`. It refuses clients in all but the first. */
  stage: string
  /** The measurements and their consequence, for an operator to read. */
  message: string
}

/** How a node protects its RPC connections to the other live nodes. */
export interface EncryptionStatus {
  links: readonly EncryptionStatusLink[]
  /** The links that are weaker than they could be, with the cause or the remedy. */
  warnings: readonly string[]
}

export interface EncryptionStatusLink {
  /** The other node's name. */
  name: string
  /** `certificate`, `secret`, `plain`, `local` (plain, on loopback) or `incompatible`. */
  protection: string
}

/** When the whole cluster was last backed up. The times are in ISO 8601. */
export interface BackupStatus {
  /** When the last verified backup began. Absent until there is one. */
  lastSuccess: string | null
  /** When the last scheduled backup began. Absent until there is one. */
  lastAttempt: string | null
}

/** The damage that a node has found in its data directory, and the state of the repair. */
export interface DamageStatus {
  /** `waiting`, `rebuilding`, `repaired` or `last-copy`. */
  state: string
  summary: string
  /** The latest 20 findings, oldest first. */
  findings: readonly DamageFinding[]
}

/** One finding of damage. */
export interface DamageFinding {
  /** The time, in ISO 8601. */
  at: string
  kind: string
  detail: string
}

/** The cluster as one node sees it. */
export interface ClusterSummary {
  name: string
  /** Absent until the node has joined a cluster. */
  id: string | null
  /** The number of known nodes, in any state. */
  members: number
  alive: number
  /** The number of nodes that were stopped cleanly. */
  stopped: number | null
}

export interface Listener {
  /** The listener's name in the configuration. The node's other ports are named `api`, `cluster` and `rpc`. */
  name: string
  /** The transport, such as `tcp` or `grpc`. */
  type: string
  /** The bound address. */
  address: string
  /** True while the port is closed, because the node is drained or slow, or another program took the port meanwhile. */
  closed: boolean
}

export interface Health {
  /** If false, load balancers should send no new connections to the node. */
  ready: boolean
  /** The node has a problem but stays in service. Implies `ready`. */
  degraded: boolean | null
  /** The problems found. */
  reasons: readonly HealthReason[]
  /** The node is being drained or is stopping. */
  draining: boolean
}

export interface HealthReason {
  /** The affected component, such as `mqtt` or `clock`. */
  part: string
  message: string
}

export interface FailureTolerance {
  /** How many more nodes may fail, whichever they are, before a range loses its quorum. */
  nodeFailures: number
  /** The ranges that are closest to losing their quorum, at most 10. */
  limitedBy: readonly string[]
  rangesWithoutQuorum: number
  /** Absent if no node has a zone. */
  zones: ZoneTolerance | null
  /** Absent on a single node, and while the node does not know all ranges. */
  networkSplits: NetworkSplits | null
  /** Present if the cluster has enough nodes to tolerate two failures, but too few replicas. */
  twoFailuresCommand: string | null
}

/** Which splits of the network in two leave one side with all quorums. */
export interface NetworkSplits {
  /** `any-split`, `zone-splits` or `not-every-split`. */
  tolerates: string
  /** Why the ranges have different voters. Absent for `any-split`. */
  cause: string | null
  /** Up to 10 ranges whose voters differ from the others'. */
  apart: readonly string[]
  /** The nodes, or for `zone-splits` the zones, whose votes decide which side serves. */
  decidedBy: readonly string[]
  message: string
}

export interface ZoneTolerance {
  /** The number of zones that have a node, whether it is up or down. */
  count: number
  /** How many whole zones may fail, whichever they are, before a range loses its quorum. */
  failures: number
  /** The ranges that tolerate the fewest zone failures, at most 10. */
  limitedBy: readonly string[]
  /** The names of up to 10 voters that have no zone. They count as failing with each zone. */
  nodesWithoutZone: readonly string[]
}

/** Whether the range balancers have finished. */
export interface BalancingProgress {
  /** True if the balancers have no range change in progress or planned. */
  finished: boolean
  /** The number of ranges for which a change is in progress or planned. */
  pendingRanges: number
  /** The ids of up to 10 ranges for which a change is in progress or planned. */
  pending: readonly string[]
  /** The live nodes with a storage role that lead no range, grouped by the reason. */
  notLeading: readonly NotLeading[]
}

/** Nodes that lead no range for the same reason. */
export interface NotLeading {
  /** The names of up to 10 of them. */
  nodes: readonly string[]
  /** `planned`, `unfit`, `follower`, `learner` or `spare`. */
  cause: string
  /** The reason, and when the nodes get ranges, for an operator to read. */
  message: string
}

/**
 * One node's current values, and its counters since it started. The values for stored data cover only the ranges that
 * the node leads.
 */
export interface Statistics {
  uptimeSeconds: number
  /** Open MQTT connections. */
  connections: number
  /** Accepted CONNECT packets. */
  connects: number
  /** Persistent sessions. */
  sessions: number
  /** Persistent sessions whose client is connected. */
  attached: number
  queuedMessages: number
  queuedBytes: number
  /** Retained messages. */
  retained: number
  transientSubscriptions: number
  /** Messages that wait for a client's acknowledgement. */
  inFlight: number
  bytesReceived: number
  bytesSent: number
  messagesReceived: number
  messagesSent: number
  messageBytesReceived: number
  messageBytesSent: number
  /** Dropped messages. */
  dropped: number
  /** True if the node has the $SYS topics enabled. */
  publishes: boolean
  /** Subscriptions of persistent sessions, including shared ones. */
  persistentSubscriptions: number
  /** Members of shared subscriptions. */
  sharedSubscriptions: number
  /** Persistent sessions that have expired. */
  expiredSessions: number
  /** Accepted sockets, whether or not a CONNECT followed. */
  sockets: number
  /** Memory in use by JavaScript objects and buffers. */
  heapBytes: number
}

export interface ListRangesRequest {
  /** Lists only the ranges of this service: `cluster`, `dist`, `inbox` or `retain`. Empty means all services. */
  service: string
  /** The `next` cursor of the previous page. Empty for the first page. */
  after: string
  /** Maximum ranges, up to 1,000. 0 means 1,000. */
  limit: number
}

export interface ListRangesResponse {
  nodes: readonly QueriedNode[]
  ranges: readonly Range[]
  /** The cursor of the next page. Absent on the last page. */
  next: string | null
}

export interface GetRangeRequest {
  /** The range's id, such as `inbox-1`. */
  id: string
}

export interface GetRangeResponse {
  range: Range
  nodes: readonly QueriedNode[]
  /** What the balancers will do next and why, for an operator to read. */
  sentences: readonly string[]
}

/** A node that was queried for its replicas. */
export interface QueriedNode {
  name: string
  id: string
  /** The SWIM state: `alive`, `suspect` or `dead`. */
  state: string
  /** Why the query failed. Absent if the node responded. */
  error: string | null
}

/** The version of a range's boundaries and replica set. */
export interface Epoch {
  /** Increases with each split and merge. */
  version: number
  /** Increases with each change of the replica set. */
  confVersion: number
}

export type RaftRole =
  'RAFT_ROLE_UNSPECIFIED' | 'RAFT_ROLE_LEADER' | 'RAFT_ROLE_FOLLOWER' | 'RAFT_ROLE_LEARNER' | 'RAFT_ROLE_CANDIDATE'

/** A shard of one service's key space. Its description combines the reports of all nodes. */
export interface Range {
  id: string
  service: string
  /** The first key, in hexadecimal. Absent means unbounded. */
  start: string | null
  /** The exclusive end key, in hexadecimal. Absent means unbounded. */
  end: string | null
  epoch: Epoch
  term: number
  leader: RangeLeader | null
  /** A change of the replica set (joint consensus) is in progress. */
  joint: boolean
  /** The range's size. This field, `write_load` and `query_load` are absent until the leader has reported them. */
  sizeBytes: number | null
  /** Writes per second. */
  writeLoad: number | null
  /** Queries per second. */
  queryLoad: number | null
  replicas: readonly Replica[]
}

export interface RangeLeader {
  /** The node's name. */
  node: string
  /** The node's id. */
  id: string
}

/** One copy of a range. Its indexes and log size are absent if its node did not respond. */
export interface Replica {
  /** The name of the node that holds the replica. */
  node: string
  /** The id of the node that holds the replica. */
  id: string
  /** The replica's id in its Raft group. */
  replica: number
  /** False for a learner. */
  voter: boolean
  role: RaftRole
  commit: number | null
  applied: number | null
  /** Log entries behind the leader. Absent if there is no leader or the replica has not responded to it recently. */
  lag: number | null
  logBytes: number | null
  /** Why the replica has halted. Absent if it is running. */
  halted: string | null
  /** `ok`, or a short description of the replica's problem. */
  note: string
}

export interface ChangeRangeRequest {
  /** The range's id. */
  range: string
  split: ChangeRangeRequestSplit | null
  transfer: ChangeRangeRequestTransfer | null
  move: ChangeRangeRequestMove | null
  merge: ChangeRangeRequestMerge | null
}

export interface ChangeRangeRequestSplit {
  /** The first key of the new right range, in hexadecimal. Empty means the middle of the range. */
  key: string
}

export interface ChangeRangeRequestTransfer {
  /** The node that becomes the leader. It must be a voter. */
  to: string
}

export interface ChangeRangeRequestMove {
  /** The node that gives up its replica. */
  from: string
  /** The node that receives the replica. */
  to: string
}

/** Merges the right neighbour into the range. */
export type ChangeRangeRequestMerge = Record<string, never>

export interface ChangeRangeResponse {
  /** False if the operation continues in the background. */
  done: boolean
  /** What happened, for an operator to read. */
  message: string
}

export interface StartDrainRequest {
  /** The name or id of the node to act on. Empty means the node that receives the call. */
  node: string
  /** Clients to disconnect per second, from 1 to 100,000. Default: the node's `mqtt.rebalance.perSecond`. */
  perSecond: number | null
}

export interface Drain {
  /** The node's name. */
  node: string
  /** The node's id. */
  id: string
  progress: DrainProgress
}

export interface DrainProgress {
  draining: boolean
  /** Clients that are still connected. */
  connections: number
  /** Range leaderships that the node has yet to transfer. */
  leaders: number
  /** Up to 10 ranges that would lose their quorum if this node and all other drained nodes stopped. */
  quorumAtRisk: DrainProgressRanges | null
  /** True while the node still accepts clients, so that load balancers can notice that it is not ready. */
  inNotice: boolean
}

export interface DrainProgressRanges {
  ids: readonly string[]
}

export type LogLevel =
  | 'LOG_LEVEL_UNSPECIFIED'
  | 'LOG_LEVEL_ERROR'
  | 'LOG_LEVEL_WARN'
  | 'LOG_LEVEL_INFO'
  | 'LOG_LEVEL_DEBUG'
  | 'LOG_LEVEL_CONFIGURED'

export type ListLogLevelsRequest = Record<string, never>

export interface SetLogLevelRequest {
  level: LogLevel
  /** The name or id of the node to act on. Empty means all nodes. */
  node: string
}

export interface LogLevels {
  nodes: readonly LogLevelsEntry[]
  silent: readonly SilentNode[]
}

export interface LogLevelsEntry {
  /** The node's name. */
  node: string
  level: LogLevel
  /** The level that a restart restores. */
  configured: LogLevel
}

/** Absent fields take their values from the called node's `mqtt.rebalance` configuration. */
export interface RebalanceRequest {
  /** The percentage by which a node's connection count may exceed the mean, from 0 to 10,000. */
  spreadPercent: number | null
  /** Connections that each node closes per second, from 1 to 100,000. */
  perSecond: number | null
}

export type CancelRebalanceRequest = Record<string, never>

export interface Rebalance {
  /** The nodes that have the `mqtt` role. */
  nodes: readonly RebalanceEntry[]
  spreadPercent: number
  perSecond: number
}

export interface RebalanceEntry {
  name: string
  id: string
  /** Absent if the node did not respond. */
  connections: number | null
  moving: MoveProgress
  /** The number of connections that the rebalance is to move off the node. */
  excess: number
  /** Why the node is excluded from the rebalance. Absent if the node takes part. */
  error: string | null
}

/** The progress of one node in the current rebalance. */
export interface MoveProgress {
  /** Connections that remain to be moved. */
  left: number
  moved: number
}

export interface ListQuotasResponse {
  tenant: string
  quotas: readonly Quota[]
  silent: readonly SilentNode[]
}

export interface Quota {
  /** The resource, such as `connections`. The tenant setting that limits it has the suffix `Max`. */
  name: string
  /** True for a rate per second, and false for a total. */
  rate: boolean
  /** The tenant's current usage. Absent if it must be read from storage ranges that do not respond. */
  used: number | null
  /** Absent if there is no limit. */
  limit: number | null
}

export interface ListLocalReplicasRequest {
  /** Lists only this service's ranges. */
  service: string | null
  /** Lists only this range. */
  id: string | null
  /** Lists only the ranges whose id sorts after this one. */
  after: string
  /** Maximum replicas. 0 and values above 1,000 mean 1,000. */
  limit: number
}

export interface ListLocalReplicasResponse {
  ranges: readonly ReplicaReport[]
  /** True if the list continues on a further page. */
  more: boolean
}

/**
 * One replica's report on its own Raft state and on its range. The messages `Range` and `Replica` document the fields
 * of the same names.
 */
export interface ReplicaReport {
  id: string
  service: string
  start: string | null
  end: string | null
  epoch: Epoch
  replicas: readonly ReplicaReportMember[]
  role: RaftRole
  term: number
  leads: boolean
  /** The index of the last entry in the Raft log. */
  lastIndex: number
  commit: number
  applied: number
  logBytes: number
  halted: string | null
  /** The range is idle and sends no heartbeats. */
  quiescent: boolean
  joint: boolean
  /** On the leader, the lag of each replica that has responded recently, by node id. */
  lag: Readonly<Record<string, number>>
}

export interface ReplicaReportMember {
  /** The id of the node that holds the replica. */
  store: string
  replica: number
  voter: boolean
}

/** A node that MQTT 5 clients are redirected to. */
export interface RedirectTarget {
  /** The Server Reference that the clients receive. */
  reference: string
  /** The number of clients to redirect to this node. */
  count: number
}

/** Starts or cancels the drain of the called node. If `action` is not set, the request only reads the drain's progress. */
export interface UpdateLocalDrainRequest {
  start: UpdateLocalDrainRequestStart | null
  cancel: UpdateLocalDrainRequestCancel | null
}

export interface UpdateLocalDrainRequestStart {
  /** Clients to disconnect per second. Default: the node's `mqtt.rebalance.perSecond`. */
  perSecond: number | null
  to: readonly RedirectTarget[]
}

export type UpdateLocalDrainRequestCancel = Record<string, never>

export interface UpdateLocalLogLevelRequest {
  /** The new level. If unspecified, the request only reads the level. */
  level: LogLevel
}

export interface LocalLogLevel {
  level: LogLevel
  /** The level that a restart restores. */
  configured: LogLevel
}

export type GetLocalLoadRequest = Record<string, never>

export interface Load {
  connections: number
  /** The Server Reference that redirects MQTT 5 clients to the node. Absent if none is configured. */
  reference: string | null
  /** Why the node cannot take part in a rebalance. Absent if it can. */
  unready: string | null
  moving: MoveProgress
}

export interface MoveLocalConnectionsRequest {
  /** Maximum connections to close. 0 stops the current move. */
  count: number
  /** The node stops closing connections when only this many are left. */
  keep: number
  perSecond: number
  /** The nodes to redirect the clients to, at most 256. */
  to: readonly RedirectTarget[]
}

export type ListLocalStoredSharesRequest = Record<string, never>

export interface StoredShares {
  /** The fullest come first, and small ones are left out. */
  shares: readonly StoredShare[]
}

export interface StoredShare {
  tenant: string
  /** The name of the resource, such as `streamBytes`. */
  name: string
  used: number
  /** The tenant's cluster-wide quota. */
  limit: number
}

export interface Usage {
  /**
   * The tenant's usage by resource name, such as `connections`. Each value is a current total, or a rate over the last
   * second.
   */
  used: Readonly<Record<string, number>>
}
