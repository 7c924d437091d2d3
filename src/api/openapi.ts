import { PROBLEM_TYPE, PROBLEMS } from './problems.ts'
import { API_ROLES, type ApiRole, type ApiRoute, type Schema } from './routes.ts'
import { closed } from './validation.ts'

/** A health or metrics endpoint outside `/api/v1`. */
interface Probe {
  url: string
  /** The API role that the endpoint requires, or null if it needs no token. */
  role: ApiRole | null
  summary: string
  content: Readonly<Record<string, { schema: Schema }>>
}

const BINARY = { type: 'string', format: 'binary' }
const ofJson = (properties: Schema) => ({ 'application/json': { schema: { type: 'object', properties } } })

const reasons = {
  type: 'array',
  items: { type: 'object', properties: { part: { type: 'string' }, message: { type: 'string' } } },
} as const

export const PROBES: readonly Probe[] = [
  {
    url: '/healthz',
    role: null,
    summary: 'Liveness probe: responds 200 while the process is running.',
    content: ofJson({ status: { const: 'ok' } }),
  },
  {
    url: '/readyz',
    role: null,
    summary:
      'Readiness probe: responds 200 if the node can serve clients (possibly degraded), otherwise 503. With ?draining=404, a draining node responds 404.',
    content: ofJson({ ready: { type: 'boolean' }, degraded: { type: 'boolean' }, draining: { const: true }, reasons }),
  },
  {
    url: '/metrics',
    role: 'read',
    summary: 'Return the metrics of this node in the Prometheus text format.',
    content: { 'text/plain': { schema: { type: 'string' } } },
  },
]

const DESCRIPTION = `Any node serves requests for the whole cluster. Each route requires an API role, and each role includes the ones before it:
${API_ROLES.join(', ')}. A token restricted to one tenant can only access that tenant's paths, except those marked \`x-over-tenant\`.
Errors are RFC 9457 problem details. Programs should check their \`code\`.`

/** Generates the OpenAPI 3.1 document from the route definitions. */
export function openApi(routes: readonly ApiRoute[]): object {
  const paths: Record<string, Record<string, object>> = {}
  for (const { url, role, summary, content } of PROBES) {
    const responses = { 200: { description: 'Done', content }, default: PROBLEM }
    const operation = { operationId: nameOf('GET', url), tags: ['probes'], summary, responses }
    paths[url] = { get: role === null ? { ...operation, security: [] } : { ...operation, 'x-role': role } }
  }
  for (const route of routes) {
    const path = `/api/v1${route.path.replaceAll(/:(\w+)/g, '{$1}')}`
    paths[path] = { ...paths[path], [route.method.toLowerCase()]: operationOf(route) }
  }
  return {
    openapi: '3.1.1',
    info: { title: 'FlockMQ', version: '1', description: DESCRIPTION, license: { name: 'Apache-2.0' } },
    servers: [{ url: '/' }],
    security: [{ token: [] }],
    tags: tagsOf(routes).map((name) => ({ name })),
    paths,
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer', description: '`api.token` or one of `api.tokens`' } },
      schemas: { Problem: PROBLEM_SCHEMA },
      responses: {
        Problem: {
          description: 'An error, as RFC 9457 problem details',
          content: { [PROBLEM_TYPE]: { schema: { $ref: '#/components/schemas/Problem' } } },
        },
      },
    },
  }
}

export function tagsOf(routes: readonly ApiRoute[]): string[] {
  return [...new Set(['probes', ...routes.map(({ tag }) => tag)])]
}

const PROBLEM = { $ref: '#/components/responses/Problem' }

const PROBLEM_SCHEMA = {
  type: 'object',
  required: ['type', 'title', 'status', 'detail', 'code'],
  properties: {
    type: { type: 'string', format: 'uri-reference' },
    title: { type: 'string' },
    status: { type: 'integer' },
    detail: { type: 'string', description: 'What failed and how to fix it' },
    code: { enum: Object.keys(PROBLEMS) },
    secrets: {
      type: 'array',
      description: 'The generated secrets that an import of users may have stored before it failed, as in its result',
      items: { type: 'object', additionalProperties: true },
    },
    tenantState: {
      type: 'string',
      enum: ['suspended', 'deleting'],
      description: 'Set if the request was refused for the state of its tenant',
    },
    mistake: {
      type: 'object',
      description: 'Where the mistake is, if the request had an invalid message rule',
      properties: {
        rule: { type: ['string', 'null'] },
        index: { type: ['integer', 'null'], description: "The rule's position in the list, from 0" },
        field: { type: 'string', description: 'The path within the rule, such as publish.topic' },
        position: { type: ['integer', 'null'], description: "The character in the field's text, from 1" },
        problem: { type: 'string' },
        hint: { type: ['string', 'null'] },
      },
    },
  },
}

function operationOf(route: ApiRoute): object {
  const { method, path, role, tag, summary, params = {}, query = {}, requiredQuery = [], body, clusterWide } = route
  const inPath = [...path.matchAll(/:(\w+)/g)].map(([, name]) => {
    return { name, in: 'path', required: true, schema: params[name!] ?? { type: 'string' } }
  })
  const inQuery = Object.entries(query).map(([name, schema]) => {
    return { name, in: 'query', ...(requiredQuery.includes(name) ? { required: true } : {}), schema }
  })
  return {
    operationId: nameOf(method, path),
    tags: [tag],
    summary,
    'x-role': role,
    ...(clusterWide && {
      'x-over-tenant': true,
      description:
        'Requires a cluster-wide token. A token restricted to one tenant is rejected, whatever its API role.',
    }),
    parameters: [...inPath, ...inQuery],
    ...(body === undefined ? {} : { requestBody: bodyOf(body) }),
    responses: { 200: { description: 'Done', content: responseOf(route) }, default: PROBLEM },
  }
}

function bodyOf(body: Schema | 'bytes'): object {
  if (body === 'bytes') return { content: { 'application/octet-stream': { schema: BINARY } } }
  const required = ((body.required as readonly string[] | undefined) ?? []).length > 0
  return { required, content: { 'application/json': { schema: closed(body) } } }
}

function responseOf(route: ApiRoute): object {
  const { result } = route
  if ('download' in route) return { 'application/octet-stream': { schema: { ...BINARY, ...result } } }
  if ('stream' in route) {
    const schema = { type: 'string', description: 'Server-sent events. Each has an `event` name and JSON `data`.' }
    return { 'text/event-stream': { schema: result === undefined ? schema : { ...schema, 'x-events': result } } }
  }
  return { 'application/json': { schema: result ?? { type: 'object' } } }
}

/** Derives the operationId that client generators use: `GET /ranges/:id` becomes `getRangesById`. */
function nameOf(method: string, path: string): string {
  const words = path.split(/[/-]/).filter((word) => word !== '')
  const names = words.map((word) => (word.startsWith(':') ? `By${capital(word.slice(1))}` : capital(word)))
  return method.toLowerCase() + names.join('')
}

const capital = (word: string) => word.slice(0, 1).toUpperCase() + word.slice(1)
