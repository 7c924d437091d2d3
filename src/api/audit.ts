import type { FastifyRequest, RouteShorthandOptions } from 'fastify'
import { isMapping } from '../base/options/mapping.ts'
import type { AuditSink } from '../rpc/access/audit.ts'
import { type ProblemCode, problemOfError } from './problems.ts'
import type { ApiCaller, ApiRoute } from './routes.ts'

const REFUSALS: readonly ProblemCode[] = ['TOKEN_NEEDED', 'TOO_MANY_GUESSES', 'NOT_AUTHORIZED']

/** Returns the Fastify hooks that report a route's requests to the audit log, including the refused ones. */
export function auditHooks(route: ApiRoute, audit: AuditSink): Pick<RouteShorthandOptions, 'onError' | 'onSend'> {
  if (!(route.audited ?? (route.method !== 'GET' || 'download' in route))) return {}
  const reported = new WeakSet<FastifyRequest>()
  const report = (request: FastifyRequest, error: ProblemCode | null) => {
    if (reported.has(request)) return
    reported.add(request)
    const { tenant = null, ...params } = request.params as Record<string, string>
    const { after, ...query } = request.query as Record<string, unknown>
    audit({
      caller: request.getDecorator<ApiCaller | null>('caller'),
      address: request.ip ?? '',
      protocol: 'http',
      operation: `${route.method} ${route.path}`,
      tenant,
      target: { ...params, ...declaredQuery(route, query), ...describeBody(request.body, error === null) },
      outcome: error === null ? 'ok' : REFUSALS.includes(error) ? 'refused' : 'failed',
      error,
      ...('download' in route ? { isContinuation: after !== undefined } : {}),
    })
  }
  return {
    onError: async (request, _reply, error) => report(request, problemOfError(error)?.code ?? 'INTERNAL'),
    onSend: async (request) => report(request, null),
  }
}

/** Returns only the query parameters that the route declares. Any other one could be a misplaced secret. */
function declaredQuery({ query: declared = {} }: ApiRoute, query: Record<string, unknown>): Record<string, string> {
  const names = Object.keys(declared).filter((name) => typeof query[name] === 'string')
  return Object.fromEntries(names.map((name) => [name, query[name] as string]))
}

/**
 * Summarizes a JSON request body for the audit log. The summary has the value of the `name` field. If the body was
 * valid, it also lists the names of the other fields.
 */
function describeBody(body: unknown, isValid: boolean): Record<string, string> {
  if (!isMapping(body) || body instanceof Uint8Array) return {}
  const { name, ...rest } = body as Record<string, unknown>
  const fields = isValid ? Object.keys(rest).join(',') : ''
  return { ...(typeof name === 'string' ? { name } : {}), ...(fields === '' ? {} : { fields }) }
}
