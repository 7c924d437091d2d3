/** Response schemas of the routes for nodes and their services. */
import { type TProperties, Type } from '@sinclair/typebox'
import { COUNT, choice, FLAG, field, list, object, optional, orNull, record, TEXT, TEXTS } from '../../api/schema.ts'
import { BACKUP_STATUS } from '../backup/schemas.ts'

/** An object whose `others` fields may be absent. */
const partial = <Fields extends TProperties, Others extends TProperties>(fields: Fields, others: Others) =>
  object({ ...fields, ...optional(others) })

export const STATE = choice(['alive', 'suspect', 'dead', 'left'])
export const REASONS = list(object({ part: TEXT, message: TEXT }))
const CLUSTER = { name: TEXT, id: orNull('string', 'null until the node has joined a cluster.') }
export const TOLERANCE = object({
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
export const DAMAGE = object({
  state: field('string', '`waiting`, `rebuilding`, `repaired` or `last-copy`.'),
  summary: TEXT,
  findings: list(object({ at: TEXT, kind: TEXT, detail: TEXT }), 'The latest 20 findings, oldest first.'),
})
export const SLOW_NODE = object({
  id: TEXT,
  name: TEXT,
  cause: field('string', '`cpu`, `network`, `disk` or `link`.'),
  stage: field('string', '`demoted`, `evicting`, `withdrawn` or `returning`. It refuses clients in all but the first.'),
  message: field('string', 'The measurements and their consequence, for an operator to read.'),
})
export const SETTINGS_COMPARISON = object({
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
export const BALANCING = object({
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
    listeners: list(partial({ name: TEXT, type: TEXT, address: TEXT }, { closed: FLAG })),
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

export const NODE = {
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
        weight: field('number', 'The weight in load balancing.'),
        draining: FLAG,
        load: field('number', 'From 0 (idle) to 1 (full).'),
      }),
    ),
    { description: 'The instances of each service, by its name.' },
  ),
})
