// Generated from proto/flockmq/node/v1/connectors.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** One node's part of the status of the connectors. Nodes with the role `mqtt` serve it, because they run the partitions. */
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
  /** Selects the connectors of this tenant. Absent: all tenants. */
  tenant: string | null
  /** Selects the connectors with this name. Absent: all names. */
  name: string | null
}

export interface ListLocalPartitionsResponse {
  partitions: readonly ConnectorPartition[]
}

/** A running partition of a connector. Its counters start at 0 whenever it starts on a node. */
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
  /** Messages that the other side has acknowledged. */
  sent: number
  /** Messages received from the other side. */
  received: number
  /** Messages that the other side has rejected permanently. */
  deadLetters: number
  /** Failures after which the partition tried again. */
  retries: number
}

/** A failure of a connector partition. */
export interface ConnectorFailure {
  /** The cause. It may quote the other side, so escape it before display. */
  message: string
  /** When it occurred, as Unix time in ms. */
  timeMs: number
}
