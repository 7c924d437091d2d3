import { describeStatus, type HttpClientResponse, isRedirect } from '../../base/net/http-client.ts'
import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import { DEFAULT_TENANT, isTenantName, type TenantId } from '../../domain/ids.ts'
import type { AuthRequest, AuthResult, Identity, Permissions } from '../../plugin/contract.ts'
import { RequestDeclined } from '../../plugin/guard.ts'
import { parseUserLimits } from '../../tenant/user-limits.ts'
import { isReasonCode } from '../guard.ts'
import { readGrant } from '../permissions-parser.ts'

/**
 * The webhook's JSON response to a CONNECT. Unknown keys are rejected, so that a typo cannot widen a client's rights.
 */
interface ConnectResponse {
  result: 'accepted' | 'refused'
  tenant?: string
  user?: string
  ownsClientId?: boolean
  attributes?: Record<string, string>
  permissions?: unknown
  limits?: unknown
  expiresInSeconds?: number
  reasonCode?: number
  reason?: string
}

const KEYS: ReadonlySet<string> = new Set<keyof ConnectResponse>([
  ...(['result', 'tenant', 'user', 'attributes', 'permissions', 'expiresInSeconds', 'reasonCode', 'reason'] as const),
  'ownsClientId',
  'limits',
])

/**
 * Converts the authentication webhook's response for a CONNECT into an {@link AuthResult}. Throws if the response is
 * invalid.
 *
 * @param checks creates the client's permissions if the response lists none. If null, the response must list them.
 */
export function readConnectResponse(
  { status, outcome, body }: HttpClientResponse,
  request: AuthRequest,
  nowMs: number,
  checks: ((identity: Omit<Identity, 'permissions'>) => Permissions) | null,
): AuthResult {
  if (status === 401) return { result: 'refused', reasonCode: 0x86, reason: 'bad user name or password' }
  if (status === 403) return { result: 'refused', reasonCode: 0x87, reason: 'not authorized' }
  if (outcome !== 'ok') throw otherStatus(status, outcome)
  const answer = parse(body)
  if (answer.result === 'refused') {
    const { reasonCode = 0x87, reason = 'not authorized' } = answer
    if (!isReasonCode(reasonCode))
      throw new InvalidPluginResponse('"reasonCode" in the response must be an MQTT 5 reason code of 128 or more')
    return { result: 'refused', reasonCode, reason }
  }
  if (answer.result !== 'accepted')
    throw new InvalidPluginResponse('the response must have "result": "accepted" or "refused"')
  const { tenant = DEFAULT_TENANT, user = request.username ?? '', attributes = {}, expiresInSeconds } = answer
  if (!isTenantName(tenant)) throw new InvalidPluginResponse('"tenant" in the response is not a valid tenant name')
  if (typeof attributes !== 'object' || attributes === null) {
    throw new InvalidPluginResponse('"attributes" in the response is not an object')
  }
  if (expiresInSeconds !== undefined && !Number.isSafeInteger(Math.round(expiresInSeconds))) {
    throw new InvalidPluginResponse('"expiresInSeconds" in the response is not a number')
  }
  const expiresAtMs = expiresInSeconds === undefined ? null : nowMs + expiresInSeconds * 1000
  const limits = parseUserLimits(answer.limits, (problem) => new InvalidPluginResponse(`in the response, ${problem}`))
  const who = {
    tenant: tenant as TenantId,
    user,
    attributes,
    expiresAtMs,
    limits,
    ...(answer.ownsClientId && { ownsClientId: true }),
  }
  if (answer.permissions === undefined) {
    if (checks === null)
      throw new InvalidPluginResponse(
        'the response must have "permissions" (ACL entries or "all"), because no checkUrl is set',
      )
    return { result: 'accepted', identity: { permissions: checks(who), ...who } }
  }
  const permissions = readGrant(answer.permissions, { tenant, user, clientId: request.clientId })
  if (typeof permissions === 'string') throw new InvalidPluginResponse(`the permissions in the response ${permissions}`)
  return { result: 'accepted', identity: { permissions, ...who } }
}

/**
 * Parses the response to an authorization request: `{ "allowed": boolean }`, or status 403. Throws on anything else.
 */
export function readCheck({ status, outcome, body }: HttpClientResponse): boolean {
  if (status === 403) return false
  if (outcome !== 'ok') throw otherStatus(status, outcome)
  const { allowed } = objectOf(body)
  if (typeof allowed !== 'boolean')
    throw new InvalidPluginResponse('the response from checkUrl must have "allowed": true or false')
  return allowed
}

/**
 * Returns the error for an unexpected HTTP status. Only 502, 503 and 504 mean that the webhook is down; any other
 * status may concern just this request.
 */
function otherStatus(status: number, outcome: HttpClientResponse['outcome']): Error {
  const message = `the webhook returned ${describeStatus(status)}`
  if (status >= 502 && status <= 504) return new Error(message)
  return outcome === 'rejected' || isRedirect(status)
    ? new InvalidPluginResponse(message)
    : new RequestDeclined(message)
}

function parse(body: string): ConnectResponse {
  const answer = objectOf(body)
  const unknown = Object.keys(answer).find((key) => !KEYS.has(key))
  if (unknown !== undefined)
    throw new InvalidPluginResponse(`the response has an unknown key ${JSON.stringify(unknown)}`)
  for (const key of ['tenant', 'user', 'reason']) {
    if (answer[key] !== undefined && typeof answer[key] !== 'string')
      throw new InvalidPluginResponse(`"${key}" in the response is not a string`)
  }
  if (answer.ownsClientId !== undefined && typeof answer.ownsClientId !== 'boolean')
    throw new InvalidPluginResponse('"ownsClientId" in the response must be true or false')
  return answer as unknown as ConnectResponse
}

function objectOf(body: string): Record<string, unknown> {
  let value: unknown
  try {
    value = JSON.parse(body)
  } catch {
    // The error does not quote the webhook's response body, which may contain a secret.
    throw new InvalidPluginResponse('the response is not valid JSON')
  }
  if (typeof value !== 'object' || value === null) throw new InvalidPluginResponse('the response is not a JSON object')
  return value as Record<string, unknown>
}
