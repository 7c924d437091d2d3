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
    silent: { type: 'array', items: { type: 'object' }, description: 'nodes that did not answer, and why' },
  },
}
const DRAIN: Schema = {
  type: 'object',
  properties: {
    node: { type: 'string' },
    id: { type: 'string' },
    draining: { type: 'boolean' },
    connections: { type: 'integer', description: 'clients that are still there' },
    leaders: { type: 'integer', description: 'ranges that it leads and another node could' },
    quorumAtRisk: {
      type: 'array',
      items: { type: 'string' },
      description: 'ranges (at most 10) that lose their quorum if this node and all other drained nodes stop',
    },
  },
}

/** Upkeep of nodes, over HTTP. */
export function upkeepRoutes(levels: LogLevels, drain: Drain): ApiRoute[] {
  const log = { path: '/log-level', tag: 'cluster', result: LEVELS } as const
  const node = { path: '/drain/:node', tag: 'cluster', result: DRAIN } as const
  return [
    {
      ...{ ...log, method: 'GET', role: 'read', summary: 'Tells how much each node writes to its log.' },
      answer: () => levels.list(),
    },
    {
      ...{ ...log, method: 'PUT', role: 'operate' },
      summary: 'Changes that at once, of one node or all, until their next start.',
      body: {
        type: 'object',
        required: ['level'],
        properties: {
          level: { enum: [...LOG_LEVELS, null], description: 'null: as configured' },
          node: { type: 'string', description: 'name or id; absent: all nodes' },
        },
      },
      answer: ({ body }) => {
        const { level, node = null } = body as { level: LogLevel | null; node?: string }
        return levels.set({ level, node })
      },
    },
    {
      ...{ ...node, method: 'GET', role: 'read', summary: 'Tells what a node still has of clients and leaders.' },
      answer: ({ params }) => drain.info(params.node!),
    },
    {
      ...{ ...node, method: 'POST', role: 'operate' },
      summary: 'Hands over what a node leads and sends its clients to others, before maintenance.',
      body: {
        type: 'object',
        properties: { perSecond: { type: 'integer', minimum: 1, description: 'clients that are sent away a second' } },
      },
      answer: ({ params, body }) => {
        return drain.begin(params.node!, (body as { perSecond?: number } | null)?.perSecond ?? null)
      },
    },
    {
      ...{ ...node, method: 'DELETE', role: 'operate', summary: 'Has a node that was drained serve clients again.' },
      answer: ({ params }) => drain.cancel(params.node!),
    },
  ]
}
