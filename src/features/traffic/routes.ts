import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { object, TEXT } from '../../api/schema.ts'
import type { TrafficRulesAdmin } from './admin.ts'
import { OTHERWISE, RULE, RULES, TAG } from './schemas.ts'

/** The HTTP API routes for traffic rules, which direct tenants to particular nodes. */
export function trafficRoutes(admin: TrafficRulesAdmin) {
  return [
    route('GET /traffic', {
      role: 'read',
      tag: 'traffic',
      summary: 'List the traffic rules. A tenant that matches no rule may use any node.',
      result: RULES,
      handle: () => admin.list(),
    }),
    route('PUT /traffic/{prefix}', {
      role: 'admin',
      tag: 'traffic',
      summary:
        'Set a traffic rule, which assigns tenants to the nodes with a given tag. It applies to tenant names that start with the prefix.',
      body: object({ tag: TAG, otherwise: Type.Optional(OTHERWISE) }),
      result: RULE,
      handle: ({ params, body, caller }) => {
        const { tag, otherwise = 'any' } = body
        return admin.set({ prefix: params.prefix, tag, otherwise }, caller.name)
      },
    }),
    route('DELETE /traffic/{prefix}', {
      role: 'admin',
      tag: 'traffic',
      summary: 'Delete the traffic rule for a tenant name prefix.',
      result: object({ prefix: TEXT }),
      handle: ({ params, caller }) => admin.remove(params.prefix, caller.name),
    }),
  ]
}
