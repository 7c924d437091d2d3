import { FLAPPING_OPTIONS } from '../auth/flapping.ts'
import { LOG_LEVELS } from '../base/logging.ts'
import type { GroupOption, OptionTable, OptionValues } from '../base/option.ts'
import { ROLES } from '../cluster/roles.ts'
import { SETTINGS } from '../tenant/settings.ts'
import { API_OPTIONS } from './schema-api.ts'
import { CLUSTER_OPTIONS, RPC_OPTIONS } from './schema-cluster.ts'
import { LIMIT_OPTIONS } from './schema-limits.ts'
import { LISTENER_OPTIONS } from './schema-listener.ts'
import { METRICS_OPTIONS, SYS_OPTIONS } from './schema-metrics.ts'
import { PLUGIN_OPTIONS } from './schema-plugins.ts'
import { RANGE_OPTIONS } from './schema-ranges.ts'
import { REBALANCE_OPTIONS } from './schema-rebalance.ts'
import { STORE_OPTIONS } from './schema-store.ts'

/**
 * Every key of the configuration, once. The type {@link Config}, the validation, the JSON Schema, `conf/standalone.yml`
 * and `config print` come from this table.
 */
export const SCHEMA = {
  node: {
    type: 'group',
    sentence: 'This process.',
    options: {
      name: {
        type: 'string',
        default: null,
        absent: "the machine's host name",
        pattern: '^\\P{Cc}{1,64}$',
        allowed: '1 to 64 characters on one line',
        sentence: 'Name shown to operators.',
      },
      zone: {
        type: 'string',
        default: null,
        absent: 'all nodes are in one place',
        pattern: '^[\\w.:/-]{1,64}$',
        allowed: '1 to 64 letters, digits and _ . : / -',
        sentence: 'What fails together, such as a rack or an availability zone; told to the other nodes.',
      },
      tags: {
        type: 'list',
        default: [],
        sentence:
          'Short words by which `flockmq traffic` chooses the nodes that serve a tenant; the zone is one too, as zone=ZONE.',
      },
      roles: {
        type: 'list',
        default: ROLES,
        choices: ROLES,
        sentence:
          'What the node does: clients (mqtt), ranges of subscriptions, sessions and retained messages (dist, inbox, retain), /api/v1 (api).',
      },
      data: { type: 'string', path: true, default: './data', sentence: 'Folder for everything that the node keeps.' },
      stopSecondsMax: {
        type: 'integer',
        default: 10,
        min: 1,
        max: 600,
        unit: 'seconds',
        sentence: 'How long a graceful stop may take before the process ends anyway.',
      },
    },
  },
  store: { type: 'group', sentence: 'Where state is kept, below the folder `node.data`.', options: STORE_OPTIONS },
  cluster: { type: 'group', sentence: 'How nodes find and watch each other.', options: CLUSTER_OPTIONS },
  rpc: { type: 'group', sentence: 'How nodes work together.', options: RPC_OPTIONS },
  mqtt: {
    type: 'group',
    sentence: 'The MQTT front end.',
    options: {
      listeners: {
        type: 'map',
        entryName: 'listener',
        sentence: 'Where clients connect, by a name of your choice; `enabled: false` turns a default one off.',
        default: { tcp: { type: 'tcp', port: 1883 }, ws: { type: 'ws', port: 8083 } },
        entries: LISTENER_OPTIONS,
      },
      limits: {
        type: 'group',
        sentence: 'Bounds of this node; what a tenant may use is set under `tenants`.',
        options: LIMIT_OPTIONS,
      },
      flapping: {
        type: 'group',
        sentence: 'Clients that connect and break off again and again.',
        options: FLAPPING_OPTIONS,
      },
      rebalance: {
        type: 'group',
        sentence: 'Sends clients of a node that has too many to the others; `flockmq rebalance` asks for it.',
        options: REBALANCE_OPTIONS,
      },
      sys: { type: 'group', sentence: 'Figures of the broker as topics.', options: SYS_OPTIONS },
    },
  },
  api: {
    type: 'group',
    sentence: 'The HTTP side: /healthz, /readyz, /metrics, /api/v1.',
    options: API_OPTIONS,
  },
  metrics: { type: 'group', sentence: 'Figures for others than those who read /metrics.', options: METRICS_OPTIONS },
  plugins: {
    type: 'group',
    sentence: 'What decides for the broker. A module is a package name, or a path (./my.js) from the working folder.',
    options: PLUGIN_OPTIONS,
  },
  dist: { type: 'group', sentence: 'Subscriptions.', options: RANGE_OPTIONS },
  inbox: { type: 'group', sentence: 'Persistent sessions and their queues.', options: RANGE_OPTIONS },
  retain: { type: 'group', sentence: 'Retained messages.', options: RANGE_OPTIONS },
  tenants: {
    type: 'map',
    entryName: 'tenant',
    sparse: true,
    sentence: 'Settings by tenant. Those under `default` are of all tenants; one of its own comes before.',
    default: {},
    entries: SETTINGS,
  },
  log: {
    type: 'group',
    sentence: 'What the process tells, on standard output.',
    options: {
      level: {
        type: 'choice',
        default: 'info',
        choices: LOG_LEVELS,
        sentence: 'The least important lines that are still written.',
      },
      format: {
        type: 'choice',
        default: 'pretty',
        choices: ['pretty', 'json'],
        sentence: 'Lines for people or for machines.',
      },
    },
  },
} as const satisfies OptionTable

/** The schema as one group, for code that walks it. */
export const ROOT: GroupOption = { type: 'group', sentence: 'FlockMQ.', options: SCHEMA }

type Raw = OptionValues<typeof SCHEMA>
type RawListener = Raw['mqtt']['listeners'][string]

/** A listener with its port filled in by type; a unix one has 0. */
export type ListenerConfig = Omit<RawListener, 'port'> & { port: number }

/** The configuration of one node: complete, validated, with every default filled in. */
export type Config = Omit<Raw, 'mqtt' | 'node' | 'rpc'> & {
  node: Omit<Raw['node'], 'name'> & { name: string }
  rpc: Omit<Raw['rpc'], 'host'> & { host: string }
  mqtt: {
    listeners: Record<string, ListenerConfig>
    limits: Omit<Raw['mqtt']['limits'], 'processBytesMax' | 'heldBytesMax' | 'tlsProcessesMax'> & {
      processBytesMax: number
      heldBytesMax: number
      tlsProcessesMax: number
    }
    flapping: Raw['mqtt']['flapping']
    rebalance: Raw['mqtt']['rebalance']
    sys: Raw['mqtt']['sys']
  }
}
