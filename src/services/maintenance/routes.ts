import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, list, object, SILENT, TEXT } from '../../api/schema.ts'
import { LOG_LEVELS } from '../../base/logging.ts'
import type { Drain } from './drain.ts'
import type { LogLevels } from './log-levels.ts'
import type { StopPermission } from './stop-permission.ts'

const LEVEL = choice(LOG_LEVELS, { type: 'string' })
const LEVELS = object({ nodes: list(object({ node: TEXT, level: LEVEL, configured: LEVEL })), silent: SILENT })
const DRAIN = object({
  node: field('string'),
  id: field('string'),
  draining: field('boolean'),
  inNotice: Type.Optional(
    field('boolean', 'Whether the node still accepts clients, so that load balancers can notice that it is not ready.'),
  ),
  connections: field('integer', 'Clients still connected to the node.'),
  leaders: field('integer', 'Number of ranges whose Raft leadership the node has yet to transfer.'),
  quorumAtRisk: Type.Optional(
    list(
      field('string'),
      'Ranges (at most 10 are listed) that would lose their quorum if this node stopped, with all nodes that are drained or have reserved a stop.',
    ),
  ),
})
const STOP_CHECK = object({
  node: field('string'),
  safe: field('boolean', 'Whether the node may stop.'),
  ranges: list(TEXT, 'The ranges that need the node for their quorum, at most 10.'),
  reserved: field('boolean', 'Whether the cluster has recorded the permission. That needs its gate, and a quorum.'),
  error: Type.Optional(field('string', 'Why the permission could not be recorded. Repeat the request.')),
})

/** Routes for node maintenance: log levels, draining and the permission to stop. */
export function maintenanceRoutes(levels: LogLevels, drain: Drain, stopPermission: StopPermission) {
  return [
    route('GET /log-level', {
      role: 'read',
      tag: 'cluster',
      summary: 'Show the log level of each node.',
      result: LEVELS,
      handle: () => levels.list(),
    }),
    route('PUT /log-level', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Set the log level of one node or all nodes. The change lasts until the node restarts.',
      body: object({
        level: choice([...LOG_LEVELS, null], { description: 'The new log level. null restores the configured level.' }),
        node: Type.Optional(field('string', 'Node name or id (default: all nodes).')),
      }),
      result: LEVELS,
      handle: ({ body }) => {
        const { level, node = null } = body
        return levels.set({ level, node })
      },
    }),
    route('GET /drain/{node}', {
      role: 'read',
      tag: 'cluster',
      summary: 'Show the drain progress of a node: its remaining clients and range leaderships.',
      result: DRAIN,
      handle: ({ params }) => drain.info(params.node),
    }),
    route('POST /drain/{node}', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Drain a node for maintenance: transfer its range leaderships and move its clients to other nodes.',
      body: object({
        perSecond: Type.Optional(
          Type.Integer({ minimum: 1, description: 'Clients to disconnect per second while the node is drained.' }),
        ),
      }),
      result: DRAIN,
      handle: ({ params, body }) => {
        return drain.begin(params.node, body.perSecond ?? null)
      },
    }),
    route('DELETE /drain/{node}', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Cancel a drain, so that the node accepts clients again.',
      result: DRAIN,
      handle: ({ params }) => drain.cancel(params.node),
    }),
    route('POST /stop-reservation', {
      role: 'operate',
      tag: 'cluster',
      summary:
        'Reserve permission to stop the node that receives the request, for two minutes, unless a quorum needs it.',
      result: STOP_CHECK,
      handle: () => stopPermission.request(),
    }),
  ]
}
