/** Response schemas of the routes for nodes, ranges and balancers. */
import { type TProperties, Type } from '@sinclair/typebox'
import { choice, field, list, nullable, object, optional, orNull, record, TEXT } from '../../api/schema.ts'
import { NEXT, SILENT } from '../clients/schemas.ts'
import { HEALTH_LEVELS } from '../overview/cluster-health.ts'

const COUNT = field('integer')
const FLAG = field('boolean')
const TEXTS = list(TEXT)
const number = (description: string) => field('number', description)

/** An object whose `others` fields may be absent, such as those that older releases do not report. */
const partial = <Fields extends TProperties, Others extends TProperties>(fields: Fields, others: Others) =>
  object({ ...fields, ...optional(others) })

const STATE = choice(['alive', 'suspect', 'dead', 'left'])
const REASONS = list(object({ part: TEXT, message: TEXT }))
const CLUSTER = { name: TEXT, id: orNull('string', 'null until the node has joined a cluster.') }
const TOLERANCE = object({
  nodeFailures: field('integer', 'How many more nodes may fail, whichever they are, before a range loses its quorum.'),
  limitedBy: list(TEXT, 'The ranges that are closest to losing their quorum, at most 10.'),
  rangesWithoutQuorum: COUNT,
  zones: Type.Optional(
    object({
      count: field('integer', 'Zones that have a node, up or down. `zones` is absent if no node has a zone.'),
      failures: field('integer', 'How many whole zones may fail, whichever they are, before a range loses its quorum.'),
      limitedBy: list(TEXT, 'The ranges that tolerate the fewest zone failures, at most 10.'),
      nodesWithoutZone: list(TEXT, 'Up to 10 voters that have no zone. They count as failing with each zone.'),
    }),
  ),
  networkSplits: Type.Optional(
    object({
      tolerates: field(
        'string',
        'The splits in two that leave one side with all quorums: `any-split`, `zone-splits` or `not-every-split`.',
      ),
      cause: orNull(
        'string',
        'Why ranges are apart: `load`, `size`, `roles`, `replica-counts`, `disabled`, `upgrade` or `moving`.',
      ),
      apart: list(TEXT, "Up to 10 ranges whose voters differ from the others'."),
      decidedBy: list(TEXT, 'The nodes, or for `zone-splits` the zones, whose votes decide which side serves.'),
      message: field('string', 'The same, for an operator to read.'),
    }),
  ),
  twoFailuresCommand: Type.Optional(
    field('string', 'Present if there are enough nodes to tolerate two failures, but too few replicas.'),
  ),
})
export const BACKUP_STATUS = object({
  lastSuccess: orNull('string', 'When the last verified backup of the whole cluster began, in ISO 8601.'),
  lastAttempt: orNull('string', 'When the last scheduled backup of the whole cluster began, in ISO 8601.'),
})
const DAMAGE = object({
  state: field('string', '`waiting`, `rebuilding`, `repaired` or `last-copy`.'),
  summary: TEXT,
  findings: list(object({ at: TEXT, kind: TEXT, detail: TEXT }), 'The latest 20 findings, oldest first.'),
})
const SLOW_NODE = object({
  id: TEXT,
  name: TEXT,
  cause: field('string', '`cpu`, `network`, `disk` or `link`.'),
  stage: field('string', '`demoted`, `evicting`, `withdrawn` or `returning`. It refuses clients in all but the first.'),
  message: field('string', 'The measurements and their consequence, for an operator to read.'),
})
const SETTINGS_COMPARISON = object({
  differing: field('integer', 'The number of configuration keys that should be equal, but differ between nodes.'),
  differences: list(
    object({ key: TEXT, values: list(object({ value: TEXT, nodes: TEXTS })), message: TEXT }),
    'The first 20 of them.',
  ),
  storedCount: field('integer', 'The number of values that the cluster has stored from configuration files.'),
  stored: list(
    object({
      key: TEXT,
      value: field('string', 'The value in force. Empty if it is large or may hold a secret.'),
      source: field('string', '`file`, `default`, `command` or `plugin`.'),
      origin: field('string', 'The node whose file supplied the value, or empty.'),
      differing: list(TEXT, 'The nodes whose file has another value than the stored one.'),
      waitsFor: list(TEXT, 'The nodes for which a change waits, because it could delete data.'),
      message: TEXT,
    }),
    'The first 100 of them. Waiting changes come first, and then values on which files differ.',
  ),
})
const BALANCING = object({
  finished: field(
    'boolean',
    'True if no automatic range change, such as a split or a replica move, is in progress or planned.',
  ),
  pendingRanges: COUNT,
  pending: list(TEXT, 'Up to 10 ranges for which a change is in progress or planned.'),
  notLeading: Type.Optional(
    list(
      object({
        nodes: list(TEXT, 'The names of up to 10 nodes.'),
        cause: field('string', '`planned`, `unfit`, `follower`, `learner` or `spare`.'),
        message: field('string', 'The reason, and when the nodes get ranges, for an operator to read.'),
      }),
      'The live nodes with a storage role that lead no range, grouped by the reason.',
    ),
  ),
})

export const STATUS = partial(
  {
    name: TEXT,
    hostId: TEXT,
    version: TEXT,
    connections: COUNT,
    tags: TEXTS,
    cluster: partial({ ...CLUSTER, members: COUNT, alive: COUNT }, { stopped: COUNT }),
    listeners: list(object({ name: TEXT, type: TEXT, address: TEXT })),
    health: partial({ ready: FLAG, reasons: REASONS }, { degraded: FLAG, draining: FLAG }),
  },
  {
    tolerance: TOLERANCE,
    balancing: BALANCING,
    settings: SETTINGS_COMPARISON,
    damage: DAMAGE,
    backup: BACKUP_STATUS,
    encryption: object({
      links: list(
        object({
          name: TEXT,
          protection: field('string', '`certificate`, `secret`, `plain`, `local` or `incompatible`.'),
        }),
        'How this node protects its links to each live node.',
      ),
      warnings: TEXTS,
    }),
    slowNodes: list(SLOW_NODE, 'The nodes of the cluster that are demoted.'),
  },
)

const NODE = {
  name: TEXT,
  id: TEXT,
  address: field('string', "The node's gossip address."),
  state: STATE,
  stopped: field('boolean', 'The node was stopped cleanly and has not failed. Its state is `dead`.'),
  since: Type.String({ format: 'date-time', description: 'When the node entered this state.' }),
  version: field('string', 'The FlockMQ version, as VERSION or VERSION+BUILD.'),
  zone: orNull('string', 'The value of `node.zone`.'),
  roles: TEXTS,
  self: field('boolean', 'True for the responding node.'),
}
const MEMBER = { ...NODE, rpc: orNull('string', "The node's RPC address."), incarnation: COUNT }
export const MEMBERS = object({ cluster: object(CLUSTER), members: list(object(MEMBER)) })
export const MEMBER_STATUS = object({ ...MEMBER, status: STATUS })

export const SERVICES = object({
  services: record(
    list(
      object({
        service: TEXT,
        id: TEXT,
        node: TEXT,
        address: TEXT,
        version: TEXT,
        tags: TEXTS,
        reference: orNull('string', 'The MQTT Server Reference for redirecting clients to this instance.'),
        weight: number('The weight in load balancing.'),
        draining: FLAG,
        load: number('From 0 (idle) to 1 (full).'),
      }),
    ),
    { description: 'The instances of each service, by its name.' },
  ),
})

const STORE = {
  full: field('boolean', 'True if the node rejects writes because its disk is almost full.'),
  freeBytes: orNull('integer', "Free space on the node's disk in bytes, or null if not reported."),
  sizeBytes: field('integer', 'Approximate size in bytes of all range replicas on the node.'),
  replicas: field('integer', 'Number of range replicas on the node.'),
  leaders: field('integer', 'Number of ranges whose Raft leader is on the node.'),
}
export const STORES = object({
  stores: list(
    partial(
      { node: TEXT, id: TEXT, zone: NODE.zone, alive: FLAG, draining: FLAG, decommissioning: FLAG, ...STORE },
      { stopped: field('boolean', 'Present if the node was stopped cleanly.') },
    ),
  ),
})

export const OVERVIEW = object({
  name: field('string', "The cluster's name."),
  level: choice(HEALTH_LEVELS, { description: '`unavailable` means that a range has no quorum.' }),
  sentence: field('string', 'The most serious finding, for an operator to read.'),
  partitioned: field('boolean', 'Running nodes cannot reach each other, or this node is cut off from the quorums.'),
  tolerance: TOLERANCE,
  balancing: BALANCING,
  settings: Type.Optional(SETTINGS_COMPARISON),
  nodes: list(
    object({
      ...NODE,
      draining: FLAG,
      decommissioning: FLAG,
      error: orNull('string', 'Why the node did not respond, or null if it did.'),
      health: nullable(object({ ready: FLAG, reasons: REASONS }), 'null if the node did not respond.'),
      damage: nullable(DAMAGE, 'null unless the node reports damage to its data directory, repaired or not.'),
      slow: nullable(SLOW_NODE, 'null unless the node is demoted. It is known even if the node did not respond.'),
      connections: orNull('integer', 'null if the node did not respond.'),
      unreachable: nullable(TEXTS, 'The ids of the nodes that this node cannot reach, or null if unknown.'),
      vitals: nullable(
        object({
          uptimeSeconds: COUNT,
          cpu: number('CPU usage of the process. 1 is one core.'),
          memoryBytes: field('integer', 'The resident memory of the node, without the cached pages of mapped files.'),
          received: number('Messages received per second.'),
          sent: number('Messages sent per second.'),
        }),
        'null if the node did not respond or runs an older release.',
      ),
      store: nullable(
        object({ ...STORE, diskBytes: orNull('integer', 'The size of the disk, or null if not reported.') }),
        'null if the node has not reported its store.',
      ),
    }),
  ),
})

const column = (description: string) => list(field('number'), description)
const latency = (quantile: string) =>
  list(
    orNull('number'),
    `The ${quantile} of the time from a PUBLISH to its PUBACK or PUBREC, in ms. null if there was none.`,
  )
export const HISTORY = object({
  intervalSeconds: COUNT,
  times: column('The end of each interval, in ms since 1970. Every series has one value for each of these times.'),
  connections: column('Connected clients.'),
  sessions: column('Persistent sessions.'),
  retained: column('Retained messages.'),
  queuedMessages: column('Messages in session queues.'),
  queuedBytes: column('Bytes in session queues.'),
  connects: column('Accepted CONNECTs per second.'),
  received: column('Messages received per second.'),
  sent: column('Messages sent per second.'),
  bytesReceived: column('Bytes received per second.'),
  bytesSent: column('Bytes sent per second.'),
  latencyP50: latency('median'),
  latencyP99: latency('99th percentile'),
  drops: list(object({ reason: TEXT, rates: column('Messages dropped per second.') })),
  silent: SILENT,
})

const UNREPORTED = "null if the replica's node did not respond."
const RANGE = object({
  id: TEXT,
  service: TEXT,
  start: orNull('string', 'The first key, in hexadecimal. null means unbounded.'),
  end: orNull('string', 'The exclusive end key, in hexadecimal. null means unbounded.'),
  epoch: object({ version: COUNT, confVersion: COUNT }),
  term: COUNT,
  leader: nullable(object({ node: TEXT, id: TEXT }), 'null if no leader is known.'),
  joint: field('boolean', 'A change of the replica set is in progress.'),
  sizeBytes: orNull('integer', 'null until the leader has reported it.'),
  writeLoad: orNull('number', 'Writes per second.'),
  queryLoad: orNull('number', 'Queries per second.'),
  replicas: list(
    object({
      node: TEXT,
      id: field('string', "The node's id."),
      replica: field('integer', "The replica's id in its Raft group."),
      kind: choice(['voter', 'learner']),
      role: choice(['leader', 'follower', 'learner', 'candidate', null], { description: UNREPORTED }),
      commit: orNull('integer', UNREPORTED),
      applied: orNull('integer', UNREPORTED),
      lag: orNull('integer', 'Log entries behind the leader, or null if unknown.'),
      logBytes: orNull('integer', UNREPORTED),
      halted: orNull('string', 'Why the replica has halted, or null if it is running.'),
      note: field('string', "`ok`, or a short description of the replica's problem."),
    }),
  ),
})
const QUERIED = list(
  object({ name: TEXT, id: TEXT, state: STATE, error: orNull('string', 'Why the node did not respond.') }),
)
export const RANGES = object({
  nodes: QUERIED,
  ranges: list(RANGE),
  next: NEXT,
})
export const RANGE_EXPLANATION = object({
  range: RANGE,
  nodes: QUERIED,
  sentences: list(TEXT, 'What the balancers will do next and why.'),
})
export const RANGE_CHANGE = object({
  done: field('boolean', 'False if the operation continues in the background.'),
  message: TEXT,
})

export const DECOMMISSION = object({
  node: TEXT,
  id: TEXT,
  state: choice(['member', 'leaving', 'gone']),
  plan: nullable(
    object({
      store: TEXT,
      refused: list(TEXT, 'The reasons why the node cannot be decommissioned. Empty if it can.'),
      restart: list(TEXT, 'Dead nodes that must be restarted first.'),
      warnings: list(TEXT, 'How the failure tolerance will be lower afterwards.'),
      replicas: COUNT,
      leaders: COUNT,
      done: FLAG,
      remaining: list(object({ range: TEXT, role: choice(['voter', 'learner']), leads: FLAG, waits: TEXT })),
    }),
    'null once the node has been removed.',
  ),
  ...optional({
    values: list(
      TEXT,
      "The stored values that only this node's file has, which stay. A report of progress omits them.",
    ),
  }),
})

const SOURCE = choice(['default', 'configuration', 'set'])
export const BALANCER_RULE = object({
  name: TEXT,
  value: TEXT,
  source: SOURCE,
  otherwise: field('string', 'The value that applies when the rule is not set through the API.'),
})
export const BALANCERS = object({
  balancers: list(object({ name: TEXT, enabled: FLAG, source: SOURCE })),
  plan: list(object({ balancer: TEXT, range: TEXT, node: TEXT, id: TEXT, action: TEXT, reason: TEXT })),
  rules: list(BALANCER_RULE),
})

export const REBALANCE = object({
  nodes: list(
    object({
      name: TEXT,
      id: TEXT,
      connections: orNull('integer', 'null if the node did not respond.'),
      moving: object({ left: COUNT, moved: COUNT }),
      excess: field('integer', 'The number of connections that a rebalance moves off the node.'),
      error: orNull('string', 'Why the node is excluded from the rebalance, or null if it takes part.'),
    }),
  ),
  spreadPercent: field('number'),
  perSecond: field('number'),
})
