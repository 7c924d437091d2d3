// Generated from proto/flockmq/node/v1/monitor.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Each node's part of the cluster overview and of the traffic history. Only nodes may call it. */
export interface MonitorRpc {
  /** Returns the resource usage of the called node, and the nodes that it cannot reach. */
  getVitals(request: GetVitalsRequest, call: CallContext): Promise<Vitals>
  /** Returns the recent traffic samples of the called node. It keeps one hour of them in memory. */
  getHistory(request: GetHistoryRequest, call: CallContext): Promise<GetHistoryResponse>
}

export const MONITOR_PROTO: ProtoService<MonitorRpc> = {
  name: 'flockmq.node.v1.Monitor',
  file: 'flockmq/node/v1/monitor.proto',
  methods: {
    getVitals: 'unary',
    getHistory: 'unary',
  },
}

export type GetVitalsRequest = Record<string, never>

export interface Vitals {
  uptimeSeconds: number
  /** CPU time of the process per elapsed time in the latest sampling interval. 1 is one core. */
  cpu: number
  /** The resident memory of the node, without the cached pages of mapped files. */
  memoryBytes: number
  /** PUBLISH packets received from clients, per second. */
  received: number
  /** PUBLISH packets sent to clients, per second. */
  sent: number
  /** The ids of the nodes that this node considers suspect or dead, or to which its RPC links are down. */
  unreachable: readonly string[]
}

export interface GetHistoryRequest {
  /** Empty means all tenants together. */
  tenant: string
  /** The first slot to return. */
  fromSlot: number
}

export interface GetHistoryResponse {
  /** Consecutive samples, oldest first. */
  samples: readonly Sample[]
}

/**
 * One node's traffic during one sampling interval. Rates are per second. The values for stored data cover only the
 * ranges that the node leads.
 */
export interface Sample {
  /** The end of the interval: the cluster's time since 1970, in units of 5 seconds. */
  slot: number
  connections: number
  /** Persistent sessions. */
  sessions: number
  /** Retained messages. */
  retained: number
  queuedMessages: number
  queuedBytes: number
  /** The rate of accepted CONNECT packets. */
  connects: number
  /** The rate of PUBLISH packets received. */
  received: number
  /** The rate of PUBLISH packets sent. */
  sent: number
  bytesReceived: number
  bytesSent: number
  /** The rate of acknowledged publishes in each bucket of the histogram `flockmq_mqtt_answer_seconds`, not cumulative. */
  latency: readonly number[]
  /** The rate of dropped messages by reason. Reasons without drops are absent. */
  drops: Readonly<Record<string, number>>
  /** The sessions, retained messages, queued messages and queued bytes in all replicas on the node, in this order. */
  replicas: readonly number[]
}
