/**
 * Mistakes that must not compile. `npm run check` compiles this file with the console, and fails if a marked line has no
 * error. Nothing here runs.
 */
import { route, streamRoute } from '../../../src/api/define-route.ts'
import { field, list, object, TEXT } from '../../../src/api/schema.ts'
import { apiRequest } from '../../../src/command/api-client.ts'
import { call, usePoll } from '../../../src/console/api/index.ts'

const RULE = object({ tag: TEXT, nodes: list(object({ node: TEXT })) })
const open = { tag: '', summary: '', query: { limit: field('integer') }, body: object({ tag: TEXT }), result: RULE }
const base = { ...open, role: 'admin' } as const
const PUT = 'PUT /traffic/{prefix}'

export function handlers(): void {
  route(PUT, { ...base, handle: ({ params, body }) => ({ tag: body.tag, nodes: [{ node: params.prefix }] }) })
  // @ts-expect-error The operation declares no role.
  route(PUT, { ...open, handle: () => ({ tag: '', nodes: [] }) })
  // @ts-expect-error The role is misspelt.
  route(PUT, { ...base, role: 'raed', handle: () => ({ tag: '', nodes: [] }) })
  // @ts-expect-error The result lacks a field.
  route(PUT, { ...base, handle: () => ({ tag: '' }) })
  // @ts-expect-error The result has a field that its schema lacks.
  route(PUT, { ...base, handle: async ({ body }) => ({ tag: body.tag, nodes: [{ node: '', zone: '' }] }) })
  // @ts-expect-error The path parameter is misspelt.
  route(PUT, { ...base, handle: ({ params }) => ({ tag: params.prefx, nodes: [] }) })
  // @ts-expect-error The field of the body is misspelt.
  route(PUT, { ...base, handle: ({ body }) => ({ tag: body.tags, nodes: [] }) })
  // @ts-expect-error The query parameter is a number.
  route(PUT, { ...base, handle: ({ query }) => ({ tag: query.limit ?? '', nodes: [] }) })
  streamRoute('GET /events', {
    role: 'read',
    tag: '',
    summary: '',
    result: { rule: RULE },
    stream: (_request, sink) => {
      // @ts-expect-error The event lacks a field.
      sink.send('rule', { tag: '' })
      return () => {}
    },
  })
}

export async function cli(): Promise<unknown> {
  const params = { prefix: 'a' }
  const rule = await apiRequest({}, PUT, { to: '', params, body: { tag: 'gold' } })
  // @ts-expect-error The path parameter is missing.
  await apiRequest({}, PUT, { to: '', body: { tag: 'gold' } })
  // @ts-expect-error The body lacks a field.
  await apiRequest({}, PUT, { to: '', params, body: {} })
  // @ts-expect-error The optional field is misspelt.
  await apiRequest({}, PUT, { to: '', params, body: { tag: 'gold', otherwse: 'any' } })
  // @ts-expect-error The required query parameter is missing.
  await apiRequest({}, 'GET /tenants/{tenant}/explain', { to: '', params: { tenant: 'a' } })
  // @ts-expect-error The operation has no variant for one tenant.
  await apiRequest({}, 'GET /ranges', { to: '', scope: 'a' })
  // @ts-expect-error The field of the result is misspelt.
  return rule.nodes[0]?.name
}

export async function webConsole(): Promise<unknown> {
  const { entries } = await call('GET /audit', { query: { limit: 1 } })
  // @ts-expect-error The path has no such method.
  await call('DELETE /audit')
  // @ts-expect-error The query parameter is misspelt.
  usePoll('GET /audit', { query: { limt: 1 } })
  // @ts-expect-error The body is missing.
  await call(PUT, { params: { prefix: 'a' } })
  // @ts-expect-error The field of the result is misspelt.
  return entries[0]?.time
}
