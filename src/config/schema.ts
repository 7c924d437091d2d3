import { FLAPPING_OPTIONS } from '../auth/flapping.ts'
import { LOG_LEVELS } from '../base/logging.ts'
import type { GroupOption, OptionTable, OptionValues } from '../base/options/option.ts'
import { ROLES } from '../cluster/roles.ts'
import type { ConnectorDefinition } from '../connectors/contract.ts'
import { CONNECTORS_OPTION } from '../connectors/definition.ts'
import { GROUPS_OPTION } from '../groups/definition.ts'
import { STREAMS_OPTION } from '../stream/index.ts'
import { SETTINGS } from '../tenant/settings.ts'
import { API_OPTIONS } from './schema-api.ts'
import { CLUSTER_OPTIONS, RPC_OPTIONS } from './schema-cluster.ts'
import { LIMIT_OPTIONS } from './schema-limits.ts'
import { LISTENER_OPTIONS } from './schema-listener.ts'
import { METRICS_OPTIONS, SYS_OPTIONS, USAGE_OPTIONS } from './schema-metrics.ts'
import { PLUGIN_OPTIONS } from './schema-plugins.ts'
import { REBALANCE_OPTIONS } from './schema-rebalance.ts'
import { ROLES_OPTION } from './schema-roles.ts'
import { RULES_OPTION } from './schema-rules.ts'
import { STORE_OPTIONS } from './schema-store.ts'
import { withSecretFiles } from './secrets.ts'

/** Replication options of a key space. */
const RANGE_OPTIONS = {
  replicas: {
    type: 'integer',
    default: 3,
    min: 1,
    max: 9,
    unit: 'count',
    sentence:
      'Number of voting replicas of each range: 1, 3, 5, 7 or 9. Capped by the number of nodes. The cluster stores one value, and lowers it only when all nodes agree.',
  },
} as const satisfies OptionTable

/** Maximum worker processes of one node. Each worker counts towards the cluster's limit of 256 members. */
export const WORKERS_MAX = 32

/**
 * The single definition of every configuration key. The type {@link Config}, validation, the JSON Schema, the
 * configuration reference, `config example` and `config print` are derived from it.
 */
export const SCHEMA = {
  node: {
    type: 'group',
    sentence: 'Identity, node roles and data directory of this node.',
    options: {
      name: {
        type: 'string',
        default: null,
        absent: "the machine's host name",
        pattern: '^\\P{Cc}{1,64}$',
        allowed: '1 to 64 characters on one line',
        sentence: 'Node name, shown in logs and commands.',
      },
      zone: {
        type: 'string',
        default: null,
        absent: 'all nodes count as one zone',
        pattern: '^[\\w.:/-]{1,64}$',
        allowed: '1 to 64 letters, digits and _ . : / -',
        sentence:
          'Failure domain of this node, such as a rack or an availability zone. Replicas are spread across zones.',
      },
      tags: {
        type: 'list',
        default: [],
        sentence:
          'Tags by which traffic rules (`flockmq traffic`) assign tenants to nodes. The zone is also a tag, as zone=ZONE.',
      },
      roles: {
        type: 'list',
        default: ROLES,
        choices: ROLES,
        sentence:
          'Roles of this node: mqtt accepts clients; dist, inbox and retain store subscriptions, sessions and retained messages; api serves /api/v1.',
      },
      workers: {
        type: 'integer',
        default: 1,
        min: 1,
        max: WORKERS_MAX,
        keywords: ['auto'],
        sentence:
          'Number of processes that serve MQTT clients; auto is one per core and at most one per 512 MiB of memory, within the limits of a container. With 1, the main process serves them itself.',
      },
      workerPortsFrom: {
        type: 'integer',
        default: null,
        absent: 'the workers use free ports',
        min: 1,
        max: 65_536 - 2 * WORKERS_MAX,
        sentence:
          'First port of the range on which the worker processes (node.workers) listen for other nodes. Each worker uses two consecutive ports, for gossip and RPC.',
      },
      data: { type: 'string', path: true, default: './data', sentence: 'Data directory of this node.' },
      awaitRestore: {
        type: 'boolean',
        default: false,
        sentence:
          'Refuse clients and publishes temporarily until the cluster has finished a `flockmq restore`, or `flockmq restore --cancel` has run. The node is ready meanwhile. Afterwards the key has no effect.',
      },
      demoteWhenSlow: {
        type: 'boolean',
        default: true,
        sentence:
          'Give up the leaderships, and then the clients, while this node is much slower than its peers. Turn it off for a node that is far away or small on purpose.',
      },
      stopSecondsMax: {
        type: 'integer',
        default: 10,
        min: 1,
        max: 600,
        unit: 'seconds',
        sentence: 'Timeout of a graceful shutdown, after which the process exits anyway.',
      },
    },
  },
  store: { type: 'group', sentence: 'The storage engine. Its files are in `node.data`.', options: STORE_OPTIONS },
  cluster: {
    type: 'group',
    sentence: 'Cluster membership: discovery, gossip and failure detection.',
    options: CLUSTER_OPTIONS,
  },
  rpc: {
    type: 'group',
    sentence: 'RPC between nodes, which carries replication and forwarded messages.',
    options: RPC_OPTIONS,
  },
  mqtt: {
    type: 'group',
    sentence: 'The MQTT server.',
    options: {
      listeners: {
        type: 'map',
        entryName: 'listener',
        sentence: 'Client listeners, each with a name of your choice. `enabled: false` disables a default listener.',
        default: { tcp: { type: 'tcp', port: 1883 }, ws: { type: 'ws', port: 8083 } },
        entries: LISTENER_OPTIONS,
      },
      limits: {
        type: 'group',
        sentence: 'Limits of this node. Per-tenant limits are under `tenants`.',
        options: LIMIT_OPTIONS,
      },
      flapping: {
        type: 'group',
        sentence: 'Detection of clients that reconnect too often.',
        options: FLAPPING_OPTIONS,
      },
      rebalance: {
        type: 'group',
        sentence: 'Moves connections from overloaded nodes to others. `flockmq rebalance` starts it manually.',
        options: REBALANCE_OPTIONS,
      },
      sys: { type: 'group', sentence: 'Broker statistics on $SYS topics.', options: SYS_OPTIONS },
    },
  },
  api: {
    type: 'group',
    sentence: 'The HTTP server: /healthz, /readyz, /metrics and /api/v1.',
    options: API_OPTIONS,
  },
  metrics: {
    type: 'group',
    sentence: 'The labels of metrics, and pushing them to external systems.',
    options: METRICS_OPTIONS,
  },
  usage: { type: 'group', sentence: "The tenants' daily usage, for bills.", options: USAGE_OPTIONS },
  plugins: {
    type: 'group',
    sentence:
      'Authentication, destinations for broker events, and plugin modules. A module is a package name, or a path (./my.js) relative to the working directory.',
    options: PLUGIN_OPTIONS,
  },
  connectors: { ...CONNECTORS_OPTION, reload: 'always', equalOn: ROLES },
  streams: { ...STREAMS_OPTION, reload: 'always', equalOn: ROLES },
  groups: { ...GROUPS_OPTION, reload: 'always', equalOn: ROLES },
  rules: RULES_OPTION,
  roles: ROLES_OPTION,
  dist: { type: 'group', equalOn: ['dist'], sentence: 'Replication of subscriptions.', options: RANGE_OPTIONS },
  inbox: {
    type: 'group',
    equalOn: ['inbox'],
    sentence: 'Replication of persistent sessions and their queues.',
    options: RANGE_OPTIONS,
  },
  retain: { type: 'group', equalOn: ['retain'], sentence: 'Replication of retained messages.', options: RANGE_OPTIONS },
  tenants: {
    type: 'map',
    equalOn: ['mqtt'],
    reload: 'always',
    entryName: 'tenant',
    sparse: true,
    sentence:
      "Settings by tenant name. Those under `default` apply to all tenants, and a tenant's own entry overrides them.",
    default: {},
    entries: SETTINGS,
  },
  log: {
    type: 'group',
    sentence: 'Logging, to standard output.',
    options: {
      level: {
        type: 'choice',
        reload: 'always',
        default: 'info',
        choices: LOG_LEVELS,
        sentence: 'Minimum level of log lines.',
      },
      format: {
        type: 'choice',
        default: 'pretty',
        choices: ['pretty', 'json'],
        sentence: 'Log format: human-readable text, or one JSON object per line.',
      },
    },
  },
} as const satisfies OptionTable

/** The whole configuration schema as one option that contains all others, for code that traverses it. */
export const ROOT: GroupOption = { type: 'group', sentence: 'FlockMQ.', options: SCHEMA }

type Raw = OptionValues<typeof SCHEMA>
type RawListener = Raw['mqtt']['listeners'][string]

/**
 * Every configuration key that a user may write: those of the schema, plus a key such as `tokenFile` for each secret.
 */
export const INPUT_ROOT: GroupOption = { ...ROOT, options: withSecretFiles(ROOT.options) }

/**
 * The configuration of one listener, with `port` always set. An omitted port becomes the default for the listener's
 * type, or 0 for a unix socket.
 */
export type ListenerConfig = Omit<RawListener, 'port'> & { port: number }

/** The configuration of one node: complete, validated, with every default filled in. */
export type Config = Omit<Raw, 'mqtt' | 'node' | 'rpc' | 'connectors'> & {
  connectors: Record<string, ConnectorDefinition>
  node: Omit<Raw['node'], 'name' | 'workers'> & { name: string; workers: number }
  rpc: Omit<Raw['rpc'], 'host'> & { host: string }
  mqtt: {
    listeners: Record<string, ListenerConfig>
    limits: Omit<Raw['mqtt']['limits'], 'processBytesMax' | 'heldBytesMax' | 'passwordHashesMax'> & {
      processBytesMax: number
      heldBytesMax: number
      passwordHashesMax: number
    }
    flapping: Raw['mqtt']['flapping']
    rebalance: Raw['mqtt']['rebalance']
    sys: Raw['mqtt']['sys']
  }
}
