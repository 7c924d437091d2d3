import { ROLE_OF } from '../../rpc/access/api-roles.ts'
import { NODE_PROTO, type NodeRpc } from '../../rpc/generated/node.ts'
import type { ServiceDefinition } from '../../rpc/index.ts'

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
    getStatus: { access: ROLE_OF['GET /status'], idempotent: true },
    getStatistics: { access: ROLE_OF['GET /overview'], idempotent: true },
    listRanges: { ...read, access: ROLE_OF['GET /ranges'] },
    getRange: { ...read, access: ROLE_OF['GET /ranges/{id}'] },
    changeRange: {
      access: ROLE_OF['POST /ranges/{id}/{act}'],
      idempotent: false,
      deadlineMs: FAN_OUT_MS + OPERATION_MS,
    },
    getDrain: { ...read, access: ROLE_OF['GET /drain/{node}'] },
    startDrain: { ...operate, access: ROLE_OF['POST /drain/{node}'] },
    cancelDrain: { ...operate, access: ROLE_OF['DELETE /drain/{node}'] },
    listLogLevels: { ...read, access: ROLE_OF['GET /log-level'] },
    setLogLevel: { ...operate, access: ROLE_OF['PUT /log-level'] },
    getRebalance: { ...read, access: ROLE_OF['GET /rebalance'] },
    startRebalance: { ...operate, access: ROLE_OF['POST /rebalance'] },
    cancelRebalance: { ...operate, access: ROLE_OF['DELETE /rebalance'] },
    listQuotas: { ...read, tenantField: 'tenant', access: ROLE_OF['GET /tenants/{tenant}/quotas'] },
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
