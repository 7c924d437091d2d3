/**
 * The main CI tests of each guarantee and feature. An entry is a file, named as in `files.ts`, and optionally a colon and
 * a part of a test's name. `promises.test.ts` checks that none is missing, and `ci-reporter.ts` that each one ran.
 */
type Tests = Readonly<Record<string, readonly [string, ...string[]]>>

/** By the titles of the promises in docs/start/guarantees.md. */
export const GUARANTEES: Tests = {
  'A cluster behaves like one simple broker': [
    'simulation/reference/simulated',
    'clients/delivery/large-fleet',
    'clients/delivery/order',
  ],
  'An acknowledgement means stored': [
    'faults/durability/disk: losing unsynced writes',
    'faults/durability/kill: rounds of kill -9',
    'faults/chaos/chaos: loses no acknowledged message',
    'simulation/world/repeats: retransmits after its node was killed',
    'simulation/world/session-defaults: an offline session gets all',
  ],
  'One bad disk loses nothing': [
    'simulation/world/damage/damage: damage on a minority',
    'faults/damage/damage: a node is rebuilt',
  ],
  'Intact data is never deleted': ['faults/damage/harmless: on all nodes at once', 'modules/data-dir/store-identity'],
  'A consumer is limited only by its own speed': ['simulation/world/consumers-speed: drains a backlog'],
  'A SUBACK means routed': ['simulation/reference/simulated'],
  'Shared subscriptions': [
    'simulation/world/delivery: the clean members of',
    'faults/cluster/groups: a member that may receive it',
  ],
  Order: [
    'simulation/world/world: the guarantees hold under faults',
    'faults/cluster/delivery: QoS 0 never overtakes',
    'simulation/world/key-handover: the old one leaves cleanly',
  ],
  'The last retained message wins': [
    'simulation/world/clocks: the last acknowledged retained message wins',
    'simulation/world/retained-order: never falls for a new subscriber',
  ],
  'One owner per session': ['simulation/world/leases: sessions have one owner', 'modules/auth/session-owners'],
  'A connector loses no acknowledged message': [
    'modules/connectors/takeover: another node continues after kill -9',
    'modules/connectors/dead-letters',
    'modules/connectors/runner/rejection-pause',
  ],
  'A will is published once': [
    'simulation/world/leases: wills fire once',
    'simulation/world/will-withdrawal',
    'simulation/world/will-order',
  ],
  'A delayed message is published once': ['simulation/world/delayed: arrive once, in order and not early'],
  'A stream is read once and in order': ['simulation/world/streams: every record is read once and in order'],
  'A query of fields counts each message once': ['simulation/world/stream-fields: counts each message once'],
  'An acknowledgement covers every output of a rule': ['simulation/world/rules: every output arrives once'],
  'A rule never hides a change': ['simulation/world/changed: no change is hidden'],
  'Purged messages leave the disk': [
    'modules/kv/engine/rocksdb-erase',
    'modules/kv/engine/lmdb-space: erasure',
    'modules/kv/store/log-eraser',
  ],
  Presence: ['simulation/world/presence: the checker passes under faults'],
  'A backup is not a snapshot': [
    'modules/features/backup/cluster: every kind of stored data',
    'modules/features/backup/restore: a rerun',
  ],
  'No silent drop': [
    'simulation/world/drops: a healthy cluster drops only',
    'modules/telemetry/drops: counts each once',
  ],
  'Tenants are isolated': [
    'simulation/world/isolation: at its limit',
    'modules/node/embedded/broker: keeps tenants apart',
  ],
  'An idle tenant costs no CPU time': [
    'modules/tenant/quota/many-tenants: no timer visits or reports an idle tenant',
    'modules/tenant/many-tenants: the timers of the traffic metrics skip idle tenants',
    'modules/features/usage/totals: reads nothing for idle tenants',
  ],
  'A deleted tenant leaves nothing to the next': [
    'modules/features/tenant/deletion/deletion: leaves nothing in any key space',
    'modules/features/tenant/deletion/protocol',
    'simulation/world/tenant-deletion',
  ],
  'One tenant cannot block another through the API': ['modules/api/fairness: block neither another tenant'],
  'Overload slows, and never stops': ['simulation/world/overload: the cluster slows down, and recovers'],
  'A broadcast delays only its publisher': [
    'simulation/world/broadcast',
    'simulation/world/world: if every message is a broadcast',
  ],
  'A secured fleet returns as fast': [
    'modules/auth/logins: known devices need no hash after a crash',
    'modules/auth/logins: waiting refusals hold no admission',
    'modules/auth/stored-verifiers: a new process needs no hash and no quorum',
    'modules/auth/password-checker: 300 outdated devices',
  ],
  'More machines carry more': [
    'simulation/world/scale: 3 nodes come to rest',
    'simulation/world/scale: 6 nodes come to rest',
  ],
  'A slow node costs no more than a dead one': ['simulation/world/slow-nodes: stops mattering to the others'],
  'One side of a partition serves': [
    'simulation/world/network-splits: five nodes',
    'modules/kv/controller/availability: is split from',
  ],
  'Faults heal': [
    'simulation/world/bounds: the majority recovers',
    'simulation/world/takeover: after kill -9',
    'simulation/world/temporary-faults',
  ],
  'During an upgrade': ['simulation/world/baseline', 'compat/upgrade/rolling: a rolling upgrade from'],
}

/** By the list under "Features" in README.md. */
export const FEATURES: Tests = {
  MQTT: [
    'clients/conformance/qos',
    'clients/conformance/websocket',
    'modules/mqtt/listener/tls',
    'modules/mqtt/http/devices',
    'clients/sparkplug/profile',
  ],
  Durability: [
    'modules/kv/engine/rocksdb',
    'modules/kv/engine/lmdb',
    'simulation/stores/simulation',
    'modules/kv/raft/simulation',
  ],
  Failover: ['simulation/world/takeover', 'modules/node/workers: a killed worker'],
  Overload: ['modules/mqtt/admission/server'],
  'Work queues': ['clients/libraries/work-queues: mqtt.js workers survive'],
  Connectors: [
    'modules/connectors/mqtt/bridge',
    'modules/connectors/kafka/producer',
    'modules/connectors/postgres/driver',
    'modules/connectors/http/driver',
  ],
  'Message rules': ['modules/mqtt/origins/rules', 'modules/features/rules/api'],
  Streams: ['modules/stream/end-to-end'],
  'Fields and CSV': ['modules/features/stream/field-routes', 'modules/stream/fields/intervals'],
  Charts: ['modules/console/chart/browser: its whole week is drawn', 'modules/console/chart/logic'],
  'Fleet health': [
    'modules/features/presence/admin',
    'modules/console/console: counts the clients of the largest tenants',
  ],
  'Delayed publish': ['modules/delayed/publish'],
  Tenants: ['modules/mqtt/connection/quotas', 'modules/tenant/limits-cluster'],
  Security: [
    'modules/auth/builtin-cluster',
    'modules/auth/jwt',
    'modules/auth/postgres',
    'modules/auth/oidc',
    'modules/console/oidc',
    'modules/features/bans/cluster',
    'modules/features/certificates/revocations',
    'modules/auth/client-certificates',
    'modules/features/certificates/command',
    'clients/libraries/tls-devices',
    'modules/mqtt/listener/crl',
  ],
  'Backup and migration': [
    'modules/features/backup/restore',
    'modules/features/import/mosquitto',
    'modules/features/backup/salvage/releases',
  ],
  Operations: [
    'modules/console/console: signs in and out',
    'docs/getting-started',
    'modules/features/diagnostics/traces',
    'deploy/observability',
    'deploy/backup-chart',
    'compat/interface',
  ],
}

export const PROMISED_TESTS = [...Object.values(GUARANTEES), ...Object.values(FEATURES)].flat().map((entry) => {
  const [file, title = ''] = entry.split(/: (.*)/) as [string, string?]
  return { file, title }
})
