import { getHeapStatistics } from 'node:v8'
import type { EventBus } from '../events/index.ts'
import type { Inbox } from '../inbox/index.ts'
import type { TenantTraffic } from '../mqtt/index.ts'
import type { Retain } from '../retain/index.ts'
import type { Statistics } from '../rpc/generated/node.ts'

/** The totals of stored sessions and retained messages, counted over the ranges that this node leads. */
export interface StoredTotals {
  inbox: ReturnType<Inbox['stats']>
  retain: ReturnType<Retain['stats']>
}

/** One node's statistics for the cluster-wide `$SYS` totals: current gauges, and counters since the node started. */
export type NodeStats = Omit<Statistics, 'publishes'>

export type StatisticsReport = Statistics

export interface NodeStatsSources {
  traffic: TenantTraffic
  stored(): StoredTotals
  events: EventBus
  /** The shared subscriptions of this process's clean sessions. */
  cleanMembers: number
  sockets: number
}

export function collectNodeStats(sources: NodeStatsSources, uptimeSeconds: number): NodeStats {
  const { traffic, stored, events, cleanMembers, sockets } = sources
  const heap = getHeapStatistics()
  const { inbox, retain } = stored()
  const totals = traffic.totals()
  return {
    uptimeSeconds: Math.floor(uptimeSeconds),
    connections: totals.connections,
    connects: totals.connects,
    sessions: inbox.sessions,
    attached: inbox.attached,
    queuedMessages: inbox.queuedMessages,
    queuedBytes: inbox.queuedBytes,
    retained: retain.topics,
    transientSubscriptions: totals.subscriptions,
    inFlight: totals.inFlight,
    bytesReceived: totals.bytesRead,
    bytesSent: totals.bytesWritten,
    messagesReceived: total(totals.received),
    messagesSent: total(totals.sent),
    messageBytesReceived: total(totals.receivedBytes),
    messageBytesSent: total(totals.sentBytes),
    dropped: events.drops.total,
    persistentSubscriptions: inbox.subscriptions,
    sharedSubscriptions: inbox.members + cleanMembers,
    expiredSessions: inbox.expired,
    sockets,
    heapBytes: heap.used_heap_size + heap.external_memory,
  }
}

export const ZERO_STATS: NodeStats = {
  uptimeSeconds: 0,
  connections: 0,
  connects: 0,
  sessions: 0,
  attached: 0,
  queuedMessages: 0,
  queuedBytes: 0,
  retained: 0,
  transientSubscriptions: 0,
  inFlight: 0,
  bytesReceived: 0,
  bytesSent: 0,
  messagesReceived: 0,
  messagesSent: 0,
  messageBytesReceived: 0,
  messageBytesSent: 0,
  dropped: 0,
  persistentSubscriptions: 0,
  sharedSubscriptions: 0,
  expiredSessions: 0,
  sockets: 0,
  heapBytes: 0,
}
const NAMES = Object.keys(ZERO_STATS) as (keyof NodeStats)[]

/** Sums the statistics of all nodes. The cluster's uptime is that of its longest-running node. */
export function sumOf(nodes: readonly NodeStats[]): NodeStats {
  const sums = NAMES.map((name) => [name, nodes.reduce((sum, nodeStats) => sum + nodeStats[name], 0)])
  const uptimeSeconds = Math.max(0, ...nodes.map((nodeStats) => nodeStats.uptimeSeconds))
  return { ...(Object.fromEntries(sums) as NodeStats), uptimeSeconds }
}

function total(byQos: readonly number[]): number {
  return byQos[0]! + byQos[1]! + byQos[2]!
}
