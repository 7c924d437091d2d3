import type { Drain } from '../../admin/maintenance/drain.ts'
import type { LogLevels } from '../../admin/maintenance/log-levels.ts'
import { LOG_LEVELS, type LogLevel } from '../../base/logging.ts'
import type { ApiRoute, Schema } from '../index.ts'

const LEVEL = { type: 'string', enum: LOG_LEVELS } as const
const LEVELS: Schema = {
  type: 'object',
  properties: {
    nodes: {
      type: 'array',
      items: { type: 'object', properties: { node: { type: 'string' }, level: LEVEL, configured: LEVEL } },
    },
    silent: { type: 'array', items: { type: 'object' }, description: 'Nodes that did not respond, with the error.' },
  },
}
const DRAIN: Schema = {
  type: 'object',
  required: ['node', 'id', 'draining', 'connections', 'leaders'],
  properties: {
    node: { type: 'string' },
    id: { type: 'string' },
    draining: { type: 'boolean' },
    connections: { type: 'integer', description: 'Clients still connected to the node.' },
    leaders: { type: 'integer', description: 'Number of ranges whose Raft leadership the node has yet to transfer.' },
    quorumAtRisk: {
      type: 'array',
      items: { type: 'string' },
      description:
        'Ranges (at most 10 are listed) that would lose their quorum if this node and all other drained nodes stopped.',
    },
  },
}

/** Routes for node maintenance: log levels and draining. */
export function maintenanceRoutes(levels: LogLevels, drain: Drain): ApiRoute[] {
  const log = { path: '/log-level', tag: 'cluster', result: LEVELS } as const
  const node = { path: '/drain/:node', tag: 'cluster', result: DRAIN } as const
  return [
    {
      ...log,
      method: 'GET',
      role: 'read',
      summary: 'Show the log level of each node.',
      handle: () => levels.list(),
    },
    {
      ...log,
      method: 'PUT',
      role: 'operate',
      summary: 'Set the log level of one node or all nodes. The change lasts until the node restarts.',
      body: {
        type: 'object',
        required: ['level'],
        properties: {
          level: { enum: [...LOG_LEVELS, null], description: 'The new log level. null restores the configured level.' },
          node: { type: 'string', description: 'Node name or id (default: all nodes).' },
        },
      },
      handle: ({ body }) => {
        const { level, node = null } = body as { level: LogLevel | null; node?: string }
        return levels.set({ level, node })
      },
    },
    {
      ...node,
      method: 'GET',
      role: 'read',
      summary: 'Show the drain progress of a node: its remaining clients and range leaderships.',
      handle: ({ params }) => drain.info(params.node!),
    },
    {
      ...node,
      method: 'POST',
      role: 'operate',
      summary: 'Drain a node for maintenance: transfer its range leaderships and move its clients to other nodes.',
      body: {
        type: 'object',
        properties: {
          perSecond: {
            type: 'integer',
            minimum: 1,
            description: 'Clients to disconnect per second while the node is drained.',
          },
        },
      },
      handle: ({ params, body }) => {
        return drain.begin(params.node!, (body as { perSecond?: number } | null)?.perSecond ?? null)
      },
    },
    {
      ...node,
      method: 'DELETE',
      role: 'operate',
      summary: 'Cancel a drain, so that the node accepts clients again.',
      handle: ({ params }) => drain.cancel(params.node!),
    },
  ]
}
