import { route } from '../../api/define-route.ts'
import { PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { PAGE } from '../../api/paging.ts'
import type { ApiRoute } from '../../api/routes.ts'
import { field } from '../../api/schema.ts'
import type { TenantId } from '../../domain/ids.ts'
import { parseSequence, sequencePageOf } from '../queues/routes.ts'
import { UP_TO } from '../queues/schemas.ts'
import type { DeadLetterAdmin, DeadLetterSource } from './admin.ts'
import { DEAD_LETTERS, DELETED, RETRIED } from './schemas.ts'

const SEQUENCE = { sequence: field('string', "The dead letter's `sequence`, from the list of dead letters.") }

export interface DeadLetterRouteOptions {
  tag: string
  /** What the dead letters are, such as "the messages that have used up their attempts". */
  what: string
  admin: DeadLetterAdmin
  /** Set if a tenant's token may only list them. */
  clusterWide?: true
  /** `name` is undefined if the path has no such parameter. */
  find(params: { tenant: TenantId; name: string }): DeadLetterSource | Promise<DeadLetterSource>
}

/** The compiler derives a handler's types only from a literal path, so the routes are typed with this one and then renamed. */
type AnyPath = '/tenants/{tenant}/{name}'
type WithPath<Route, Path extends string> = Route extends { types?: infer Types }
  ? Types extends { name: `${infer Method} ${AnyPath}${infer Rest}` }
    ? ApiRoute & { types?: Omit<Types, 'name'> & { name: `${Method} ${Path}${Rest}` } }
    : never
  : never

/** Returns the routes that list, retry and delete the dead letters under a path. */
export function deadLetterRoutes<Path extends `/tenants/{tenant}/${string}dead-letters`>(
  path: Path,
  options: DeadLetterRouteOptions,
): WithPath<ReturnType<typeof routesAt>[number], Path>[] {
  return routesAt(path as string as AnyPath, options) as never
}

function routesAt(path: AnyPath, { tag, what, admin, clusterWide, find }: DeadLetterRouteOptions) {
  const editing = { role: 'operate', tag, ...(clusterWide && { clusterWide }) } as const
  return [
    route(`GET ${path}`, {
      role: 'read',
      tag,
      summary: `List ${what}. Payloads require the API role \`publish\`.`,
      query: { ...PAGE, payload: PAYLOAD },
      result: DEAD_LETTERS,
      handle: async (request) =>
        admin.list(await find(request.params), sequencePageOf(request.query), withPayload(request)),
    }),
    route(`POST ${path}/retry`, {
      ...editing,
      summary: 'Retry all dead letters.',
      result: RETRIED,
      handle: async ({ params }) => admin.retry(await find(params), null),
    }),
    route(`POST ${path}/{sequence}/retry`, {
      ...editing,
      summary: 'Retry one dead letter.',
      params: SEQUENCE,
      result: RETRIED,
      handle: async ({ params }) => admin.retry(await find(params), parseSequence(params.sequence)),
    }),
    route(`POST ${path}/purge`, {
      ...editing,
      summary: 'Delete all dead letters.',
      query: { upTo: UP_TO },
      result: DELETED,
      handle: async ({ params, query }) => admin.purge(await find(params), query.upTo),
    }),
    route(`DELETE ${path}/{sequence}`, {
      ...editing,
      summary: 'Delete one dead letter.',
      params: SEQUENCE,
      result: DELETED,
      handle: async ({ params }) => admin.delete(await find(params), parseSequence(params.sequence)),
    }),
  ]
}
