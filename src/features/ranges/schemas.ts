/** Response schemas of the routes for stores, ranges, balancers and feature gates. */
import { Type } from '@sinclair/typebox'
import { NEXT } from '../../api/paging.ts'
import { COUNT, choice, FLAG, field, list, nullable, object, optional, orNull, TEXT } from '../../api/schema.ts'
import { NODE, STATE } from '../cluster/schemas.ts'

export const STORE = {
  full: field('boolean', 'True if the node rejects writes because its disk is almost full.'),
  freeBytes: orNull('integer', "Free space on the node's disk in bytes, or null if not reported."),
  // Each range counts with the size that its Raft leader reports.
  sizeBytes: field('integer', 'Approximate size in bytes of all range replicas on the node.'),
  replicas: field('integer', 'Number of range replicas on the node.'),
  leaders: field('integer', 'Number of ranges whose Raft leader is on the node.'),
}

export const STORES = object({
  stores: list(
    object({
      node: TEXT,
      id: TEXT,
      zone: NODE.zone,
      alive: FLAG,
      draining: FLAG,
      decommissioning: FLAG,
      ...STORE,
      stopped: Type.Optional(field('boolean', 'Present if the node was stopped cleanly.')),
    }),
  ),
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
  otherwise: field('string', 'The value that applies when the policy is not set through the API.'),
})

export const BALANCER_LIST = object({
  balancers: list(object({ name: TEXT, enabled: FLAG, source: SOURCE })),
  // A dry run over the whole cluster. `node` is the node that would execute the action.
  plan: list(object({ balancer: TEXT, range: TEXT, node: TEXT, id: TEXT, action: TEXT, reason: TEXT })),
  rules: list(BALANCER_RULE),
})

const HELD = field(
  'boolean',
  'If true, no new feature is enabled even when all nodes support it, so that an upgrade can be rolled back.',
)

const GATE = object({
  feature: field('string'),
  open: field('boolean', 'The feature is enabled, and nodes whose version lacks it are rejected.'),
  opening: field(
    'boolean',
    'The gate has opened, but the feature waits for the check of which tenants already use its topic prefix.',
  ),
  lacking: list(field('string'), 'Nodes whose version does not support the feature.'),
})

export const GATES = object({ held: HELD, gates: list(GATE) })
export const HOLD = object({ held: HELD })
