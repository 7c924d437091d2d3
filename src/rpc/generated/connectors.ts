// Generated from proto/flockmq/node/v1/connectors.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/**
 * Reports the status of the connectors on one node. A connector bridges to a remote system (an MQTT broker, Kafka or an
 * HTTP endpoint), and its work is divided into partitions. Nodes with the role `mqtt` run the partitions and serve this
 * service.
 */
export interface ConnectorsRpc {
  /** Lists the connector partitions that run on this node. */
  listLocalPartitions(request: ListLocalPartitionsRequest, call: CallContext): Promise<ListLocalPartitionsResponse>
}

export const CONNECTORS_PROTO: ProtoService<ConnectorsRpc> = {
  name: 'flockmq.node.v1.Connectors',
  file: 'flockmq/node/v1/connectors.proto',
  methods: {
    listLocalPartitions: 'unary',
  },
}

export interface ListLocalPartitionsRequest {
  /** Lists only the connectors of this tenant. If absent, all tenants are included. */
  tenant: string | null
  /** Lists only the connectors with this name. If absent, all connectors are included. */
  name: string | null
}

export interface ListLocalPartitionsResponse {
  partitions: readonly ConnectorPartition[]
}

/**
 * A running partition of a connector, which handles a share of the connector's messages. The counters restart at 0
 * whenever the partition starts on a node.
 */
export interface ConnectorPartition {
  tenant: string
  /** The name of the connector. */
  name: string
  /** The number of the partition, from 0. */
  partition: number
  /** One of starting, connecting, connected, retrying and stopped. Later versions may add states. */
  state: string
  /** When the state last changed, as Unix time in ms. */
  sinceMs: number
  /** The most recent failure. Absent if there was none. */
  lastError: ConnectorFailure | null
  /** The number of outbound messages that the connector's remote system has acknowledged. */
  sent: number
  /** The number of messages received from the connector's remote system. */
  received: number
  /** The number of messages that the connector's remote system has rejected permanently. */
  deadLetters: number
  /** The number of failures that were followed by a retry. */
  retries: number
  /** The number of times that the remote broker no longer had a bridge's persistent session. */
  sessionsLost: number
  /** Which inbound filters or topics the remote system refuses on the current connection, and why. Absent if none. */
  refusal: string | null
}

/** A failure of a connector partition. */
export interface ConnectorFailure {
  /** The error message. It may contain text from the connector's remote system, so escape it before display. */
  message: string
  /** When the failure occurred, as Unix time in ms. */
  timeMs: number
}
