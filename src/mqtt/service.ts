import { PUBLISH_CALL_MS_MAX } from '../domain/broadcast.ts'
import { MQTT_PROTO, type MqttRpc } from '../rpc/generated/mqtt.ts'
import type { ServiceDefinition } from '../rpc/index.ts'

/**
 * The deadline, in ms, of a call to the node that a client is connected to. It is long because that node may itself
 * have to wait for storage or for unresponsive nodes.
 */
export const CLIENT_NODE_DEADLINE_MS = 12_000
/**
 * The deadline, in ms, of an API call that must first find the node to which a client is connected, and then call that
 * node.
 */
const CLUSTER_DEADLINE_MS = CLIENT_NODE_DEADLINE_MS + 3_000
/** The length of a traffic sample, in ms. */
export const SAMPLE_MS = 1_000
/** Maximum messages that one API request can publish. */
export const BATCH_MAX = 1_000

const READ = { tenantField: 'tenant', idempotent: true } as const
// Operator calls that change state are not idempotent, so they are not retried on another node. A repeated call could
// disconnect a client that has since reconnected, or send retained messages twice.
const OPERATE = {
  tenantField: 'tenant',
  idempotent: false,
  deadlineMs: CLUSTER_DEADLINE_MS,
} as const
const PUBLISH = {
  audited: false,
  tenantField: 'tenant',
  idempotent: false,
  deadlineMs: PUBLISH_CALL_MS_MAX,
  endsWithNode: true,
} as const
const LOCAL_READ = { access: 'node', idempotent: true } as const
const LOCAL_CHANGE = { access: 'node', idempotent: false, deadlineMs: CLIENT_NODE_DEADLINE_MS } as const

export const MQTT_SERVICE: ServiceDefinition<MqttRpc> = {
  proto: MQTT_PROTO,
  role: 'mqtt',
  methods: {
    getClient: { ...READ, deadlineMs: CLUSTER_DEADLINE_MS, access: 'read' },
    listClients: { ...READ, access: 'read' },
    disconnectClient: { ...OPERATE, access: 'operate' },
    listSubscriptions: {
      ...READ,
      deadlineMs: CLUSTER_DEADLINE_MS,
      access: 'read',
    },
    subscribe: { ...OPERATE, access: 'operate' },
    unsubscribe: { ...OPERATE, access: 'operate' },
    publish: { ...PUBLISH, access: 'publish' },
    publishBatch: { ...PUBLISH, access: 'publish' },
    getLocalClient: LOCAL_READ,
    listLocalClients: LOCAL_READ,
    disconnectLocalClient: LOCAL_CHANGE,
    listLocalSubscriptions: LOCAL_READ,
    subscribeLocal: LOCAL_CHANGE,
    unsubscribeLocal: LOCAL_CHANGE,
    listLocalSubscribers: LOCAL_READ,
    listLocalTenants: LOCAL_READ,
    sampleLocalTraffic: LOCAL_READ,
  },
}
