import type { Static } from '@sinclair/typebox'
import { choice, field, list, object, orNull } from '../../api/schema.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { BACKLOG_KINDS, spaceRemedy } from '../../domain/space-ceiling.ts'
import type { SpaceReports } from './reports.ts'

export const SPACE = object({
  shortInSeconds: orNull(
    'number',
    'Time until disk space is short on any node, or 0 while it is. null unless the growth of the last hour leads there within a year.',
  ),
  node: orNull('string', 'The node on which space is short first. null in the response for one tenant.'),
  ceilings: list(
    object({
      tenant: field('string'),
      bytes: field('integer', "The tenant's queues and streams of this size or more refuse publishers."),
      largest: object({
        kind: choice(BACKLOG_KINDS, { type: 'string' }),
        name: field('string'),
        bytes: field('integer'),
      }),
      remedy: field('string', 'How to free the space of the largest one.'),
    }),
    'The tenants whose largest queues and streams are stopped, because space is short.',
  ),
})

export type SpaceView = Static<typeof SPACE>

/** @param only the tenant that may see the result, or null for the whole cluster */
export function spaceView(reports: SpaceReports, names: Pick<NodeNames, 'of'>, only: string | null): SpaceView {
  const soonest = reports.soonest()
  const ceilings = [...reports.ceilings()].filter(([tenant]) => only === null || tenant === only)
  return {
    shortInSeconds: soonest?.seconds ?? null,
    node: soonest === null || only !== null ? null : names.of(soonest.node),
    ceilings: ceilings.map(([tenant, { bytes, largest }]) => {
      return { tenant, bytes, largest, remedy: spaceRemedy(tenant, largest) }
    }),
  }
}
