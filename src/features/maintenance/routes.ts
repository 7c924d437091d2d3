import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, object } from '../../api/schema.ts'
import { LOG_LEVELS } from '../../base/logging.ts'
import type { Drain } from './drain.ts'
import type { LogLevels } from './log-levels.ts'
import { DRAIN, LEVELS, STOP_CHECK } from './schemas.ts'
import type { StopPermission } from './stop-permission.ts'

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
