/** Response schemas of the overview and of the history of its metrics. */
import { Type } from '@sinclair/typebox'
import { COUNT, choice, FLAG, field, list, nullable, object, orNull, SILENT, TEXT, TEXTS } from '../../api/schema.ts'
import { BALANCING, DAMAGE, NODE, REASONS, SETTINGS_COMPARISON, SLOW_NODE, TOLERANCE } from '../cluster/schemas.ts'
import { STORE } from '../ranges/schemas.ts'

const HEALTH_LEVELS = ['healthy', 'degraded', 'unavailable'] as const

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
          cpu: field('number', 'CPU usage of the process. 1 is one core.'),
          memoryBytes: field('integer', 'The resident memory of the node, without the cached pages of mapped files.'),
          received: field('number', 'Messages received per second.'),
          sent: field('number', 'Messages sent per second.'),
        }),
        'null if the node did not respond.',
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
