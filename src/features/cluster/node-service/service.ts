import { NODE_PROTO, type NodeRpc } from '../../../rpc/generated/node.ts'
import type { ServiceDefinition } from '../../../rpc/index.ts'

/**
 * The deadline of an admin call that queries other nodes. It is long enough for the response to report which nodes did
 * not respond.
 */
const FAN_OUT_MS = 15_000
/** The deadline of a range operation on the range's leader. */
const OPERATION_MS = 60_000

const read = { idempotent: true, deadlineMs: FAN_OUT_MS } as const
const operate = { idempotent: false, deadlineMs: FAN_OUT_MS } as const

export const NODE_SERVICE: ServiceDefinition<NodeRpc> = {
  proto: NODE_PROTO,
  role: null,
  methods: {
    getStatus: { access: 'read', idempotent: true },
    getStatistics: { access: 'read', idempotent: true },
    listRanges: { ...read, access: 'read' },
    getRange: { ...read, access: 'read' },
    changeRange: {
      access: 'admin',
      idempotent: false,
      deadlineMs: FAN_OUT_MS + OPERATION_MS,
    },
    getDrain: { ...read, access: 'read' },
    startDrain: { ...operate, access: 'operate' },
    cancelDrain: { ...operate, access: 'operate' },
    listLogLevels: { ...read, access: 'read' },
    setLogLevel: { ...operate, access: 'operate' },
    getRebalance: { ...read, access: 'read' },
    startRebalance: { ...operate, access: 'operate' },
    cancelRebalance: { ...operate, access: 'operate' },
    listQuotas: { ...read, tenantField: 'tenant', access: 'read' },
    listLocalReplicas: { access: 'node', idempotent: true },
    changeLocalRange: { access: 'node', idempotent: false, deadlineMs: OPERATION_MS },
    updateLocalDrain: { access: 'node', idempotent: false },
    updateLocalLogLevel: { access: 'node', idempotent: true },
    getLocalLoad: { access: 'node', idempotent: true },
    moveLocalConnections: { access: 'node', idempotent: false },
    getLocalUsage: { access: 'node', idempotent: true },
    listLocalStoredShares: { access: 'node', idempotent: true },
  },
}
