/**
 * The main CI tests of each guarantee and feature. An entry is a file, named as in `files.ts`, and optionally a colon and
 * a part of a test's name. `promises.test.ts` checks that none is missing, and `ci-reporter.ts` that each one ran.
 */
type Tests = Readonly<Record<string, readonly [string, ...string[]]>>

/** By the headings of the promises in docs/exceptions.md. */
export const GUARANTEES: Tests = {
  'A cluster behaves like one simple broker': ['reference/simulated', 'delivery/large-fleet', 'delivery/order'],
  'An acknowledgement means stored': [
    'durability/disk: losing unsynced writes',
    'durability/kill: rounds of kill -9',
    'chaos/chaos: loses no acknowledged message',
    'world/repeats: retransmits after its node was killed',
  ],
  'One bad disk loses nothing': ['world/damage/damage: damage on a minority', 'damage/damage: a node is rebuilt'],
  'Intact data is never deleted': ['damage/harmless: on all nodes at once', 'node/store-identity'],
  'A consumer is limited only by its own speed': ['world/consumers-speed: drains a backlog'],
  'A SUBACK means routed': ['reference/simulated'],
  'Shared subscriptions': ['world/delivery: the clean members of', 'cluster/node/groups: a member that may receive it'],
  Order: [
    'world/world: the guarantees hold under faults',
    'cluster/node/delivery: QoS 0 never overtakes',
    'world/key-handover: the old one leaves cleanly',
  ],
  'The last retained message wins': [
    'world/clocks: the last acknowledged retained message wins',
    'world/retained-order: never falls for a new subscriber',
  ],
  'One owner per session': ['world/leases: sessions have one owner', 'auth/session-owners'],
  'A connector loses no acknowledged message': ['connectors/takeover: another node continues after kill -9'],
  'A will is published once': ['world/leases: wills fire once', 'world/will-withdrawal', 'world/will-order'],
  'A delayed message is published once': ['world/delayed: arrive once, in order and not early'],
  'A stream is read once and in order': ['world/streams: every record is read once and in order'],
  'A query of fields counts each message once': ['world/stream-fields: counts each message once'],
  'An acknowledgement covers every output of a rule': ['world/rules: every output arrives once'],
  'A rule never hides a change': ['world/changed: no change is hidden'],
  'Purged messages leave the disk': ['kv/engine/rocksdb-erase', 'kv/engine/lmdb-space: erasure', 'kv/store/log-eraser'],
  Presence: ['world/presence: the checker passes under faults'],
  'A backup is not a snapshot': ['admin/backup/cluster: every kind of stored data', 'admin/backup/restore: a rerun'],
  'No silent drop': ['world/drops: a healthy cluster drops only', 'telemetry/drops: counts each once'],
  'Tenants are isolated': ['world/isolation: at its limit', 'embedded/broker: keeps tenants apart'],
  'An idle tenant costs no CPU time': [
    'tenant/quota/many-tenants: no timer visits or reports an idle tenant',
    'tenant/many-tenants: the timers of the traffic metrics skip idle tenants',
    'usage/totals: reads nothing for idle tenants',
  ],
  'A deleted tenant leaves nothing to the next': [
    'admin/tenants/deletion/deletion: leaves nothing in any key space',
    'admin/tenants/deletion/protocol',
    'world/tenant-deletion',
  ],
  'One tenant cannot block another through the API': ['api/fairness: block neither another tenant'],
  'Overload slows, and never stops': ['world/overload: the cluster slows down, and recovers'],
  'A broadcast delays only its publisher': ['world/broadcast', 'world/world: if every message is a broadcast'],
  'A secured fleet returns as fast': [
    'auth/logins: known devices need no hash after a crash',
    'auth/logins: waiting refusals hold no admission',
    'auth/stored-verifiers: a new process needs no hash and no quorum',
    'auth/password-checker: 300 outdated devices',
  ],
  'More machines carry more': ['world/scale: 3 nodes come to rest', 'world/scale: 6 nodes come to rest'],
  'A slow node costs no more than a dead one': ['world/slow-nodes: stops mattering to the others'],
  'One side of a partition serves': ['world/network-splits: five nodes', 'kv/controller/availability: is split from'],
  'Faults heal': ['world/bounds: the majority recovers', 'world/takeover: after kill -9', 'world/temporary-faults'],
  'During an upgrade': ['world/releases', 'compat/upgrade/rolling: a rolling upgrade from'],
}

/** By the list under "Features" in README.md. */
export const FEATURES: Tests = {
  MQTT: ['conformance/qos', 'conformance/websocket', 'mqtt/listener/tls', 'mqtt/http/devices', 'sparkplug/profile'],
  Durability: ['kv/engine/rocksdb', 'kv/engine/lmdb', 'kv/sim/simulation', 'kv/raft/simulation'],
  Failover: ['world/takeover', 'node/workers: a killed worker'],
  Overload: ['mqtt/admission/server'],
  'Work queues': ['clients/work-queues: mqtt.js workers survive'],
  Connectors: [
    'connectors/mqtt/bridge',
    'connectors/kafka/producer',
    'connectors/postgres/driver',
    'connectors/http/driver',
  ],
  Rules: ['mqtt/origins/rules', 'rules/service/api'],
  Streams: ['stream/end-to-end'],
  'Fields and CSV': ['stream/fields/routes', 'stream/fields/intervals'],
  Charts: ['console/chart/browser: its whole week is drawn', 'console/chart/logic'],
  'Fleet health': ['presence/admin', 'console/console: counts the clients of the largest tenants'],
  'Delayed publish': ['delayed/publish'],
  Tenants: ['mqtt/connection/quotas', 'tenant/limits-cluster'],
  Security: [
    'auth/builtin-cluster',
    'auth/jwt',
    'auth/postgres',
    'auth/bans-cluster',
    'auth/revocations',
    'auth/client-certificates',
    'cli/certs',
    'clients/tls-devices',
    'mqtt/listener/crl',
  ],
  'Backup and migration': ['admin/backup/restore', 'admin/import/mosquitto', 'salvage/releases'],
  Operations: [
    'console/console: signs in and out',
    'docs/getting-started',
    'admin/sessions/traces',
    'deploy/observability',
    'deploy/backup-chart',
    'compat/interface',
  ],
}

export const PROMISED_TESTS = [...Object.values(GUARANTEES), ...Object.values(FEATURES)].flat().map((entry) => {
  const [file, title = ''] = entry.split(/: (.*)/) as [string, string?]
  return { file, title }
})
