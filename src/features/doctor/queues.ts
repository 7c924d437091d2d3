import type { Static } from '@sinclair/typebox'
import { counted } from '../../base/text/phrases.ts'
import type { Notice } from '../../rpc/generated/doctor.ts'
import type { PROBLEMS } from '../queues/schemas.ts'
import { warning } from './report.ts'

export type QueueFacts = Pick<Static<typeof PROBLEMS>, 'queues' | 'largest'>

/** Names the queues that have dropped messages. The alert on drops knows only their tenant. */
export function overflowNotices({ queues }: QueueFacts): Notice[] {
  return queues
    .filter(({ overflowed }) => overflowed)
    .map(({ name, tenant, dropped }) =>
      warning(
        'queues',
        `Queue ${name} of tenant ${tenant} has dropped ${counted(dropped!, 'message')}, because it was full: start or add consumers, or raise its limit`,
      ),
    )
}
