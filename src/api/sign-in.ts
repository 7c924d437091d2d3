/** The console's sign-in with OpenID Connect. Its secrets travel in JSON bodies, which no other web site can send. */
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { NoRole } from '../auth/oidc/claims.ts'
import type { OidcLogins } from '../auth/oidc/contract.ts'
import { BrokerError } from '../base/errors.ts'
import { type ApiCaller, bearerTokenOf } from '../rpc/access/api-access.ts'
import type { AuditSink } from '../rpc/access/audit.ts'
import { problemOfError } from './problems.ts'
import { guarded } from './server.ts'

/** The codes of Entra ID have about 2,000 characters. */
const BODY_BYTES_MAX = 16_384
const FIELDS = {
  redirectUri: /^https?:\/\/[!-~]{1,2000}$/,
  verifier: /^[\w-]{43}$/,
  query: /^[!-~]+$/,
}

export function addSignIn(server: FastifyInstance, oidc: OidcLogins | undefined, audit: AuditSink = () => {}): void {
  const open = { ...guarded('anybody'), bodyLimit: BODY_BYTES_MAX, onSend: noStore }
  server.get('/console/sign-in.json', open, () => ({ provider: oidc?.host ?? null }))
  if (oidc === undefined) return

  const report = (request: FastifyRequest, caller: ApiCaller | null, error?: unknown): void => {
    const code = error === undefined ? null : (problemOfError(error)?.code ?? 'INTERNAL')
    audit({
      caller,
      address: request.ip ?? '',
      protocol: 'http',
      operation: `POST ${request.routeOptions.url}`,
      tenant: caller?.tenant ?? null,
      target: error instanceof NoRole ? { name: error.person } : {},
      outcome: code === null ? 'ok' : code === 'NOT_AUTHORIZED' ? 'refused' : 'failed',
      error: code,
    })
  }

  server.post('/console/sign-in/start', open, (request) => {
    const { redirectUri, asksAgain } = readBody(request, ['redirectUri'])
    return oidc.startSignIn({ redirectUri, asksAgain: asksAgain === true })
  })

  server.post('/console/sign-in', open, async (request) => {
    const { redirectUri, verifier, query } = readBody(request, ['redirectUri', 'verifier', 'query'])
    try {
      const { token, caller } = await oidc.finishSignIn({ redirectUri, verifier, query })
      report(request, caller)
      return { token }
    } catch (error) {
      report(request, null, error)
      throw error
    }
  })

  // The state of a tenant must not keep its people from signing out, so this route checks the token itself.
  server.post('/console/sign-out', open, async (request) => {
    const token = bearerTokenOf(request.headers.authorization) ?? ''
    const caller = await oidc.signOut(token)
    if (caller !== null) report(request, caller)
    return {}
  })
}

async function noStore(_request: FastifyRequest, reply: FastifyReply): Promise<void> {
  reply.header('cache-control', 'no-store')
}

/** Errors do not quote the body, which has secrets. */
function readBody<Name extends keyof typeof FIELDS>(
  { body }: FastifyRequest,
  names: readonly Name[],
): Record<Name, string> & Record<string, unknown> {
  let fields: Record<string, unknown> | null
  try {
    fields = JSON.parse(body as string)
  } catch {
    throw new BrokerError('INVALID_ARGUMENT', 'The body is not valid JSON')
  }
  const invalid = names.find((name) => typeof fields?.[name] !== 'string' || !FIELDS[name].test(fields[name]))
  if (invalid === undefined) return fields as Record<Name, string>
  throw new BrokerError('INVALID_ARGUMENT', `The field "${invalid}" is missing or invalid`)
}
