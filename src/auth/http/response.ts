import { DEFAULT_TENANT, type TenantId } from '../../base/ids.ts'
import { describeStatus, type HttpAnswer, isRedirect } from '../../base/io/http-client.ts'
import { UselessAnswer } from '../../base/io/invalid-response.ts'
import type { AuthRequest, AuthResult, Identity, Permissions } from '../../plugin/contract.ts'
import { RequestDeclined } from '../../plugin/guard.ts'
import { isReasonCode } from '../guard.ts'
import { isTenantName } from '../identity.ts'
import { readGrant } from '../permissions-parser.ts'

/** What the webhook answers to a CONNECT, as JSON: these keys and no others, so that a misspelt one widens nothing. */
interface Answer {
  result: 'accepted' | 'refused'
  tenant?: string
  user?: string
  attributes?: Record<string, string>
  permissions?: unknown
  expiresInSeconds?: number
  reasonCode?: number
  reason?: string
}

const KEYS: ReadonlySet<string> = new Set<keyof Answer>([
  ...(['result', 'tenant', 'user', 'attributes', 'permissions', 'expiresInSeconds', 'reasonCode', 'reason'] as const),
])

/**
 * The result that an answer means for one client. Throws where it means nothing.
 *
 * @param checks what holds where the answer gives no permissions; null = it must give them
 */
export function readAnswer(
  { status, outcome, body }: HttpAnswer,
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
      throw new UselessAnswer('the answer has a "reasonCode" that is none of MQTT 5, from 128 on')
    return { result: 'refused', reasonCode, reason }
  }
  if (answer.result !== 'accepted') throw new UselessAnswer('the answer needs "result": "accepted" or "refused"')
  const { tenant = DEFAULT_TENANT, user = request.username ?? '', attributes = {}, expiresInSeconds } = answer
  if (!isTenantName(tenant)) throw new UselessAnswer('the answer has a "tenant" that is no tenant name')
  if (typeof attributes !== 'object' || attributes === null) {
    throw new UselessAnswer('the answer has "attributes" that are no object')
  }
  if (expiresInSeconds !== undefined && !Number.isSafeInteger(Math.round(expiresInSeconds))) {
    throw new UselessAnswer('the answer has "expiresInSeconds" that are no number')
  }
  const expiresAtMs = expiresInSeconds === undefined ? null : nowMs + expiresInSeconds * 1000
  const who = { tenant: tenant as TenantId, user, attributes, expiresAtMs }
  if (answer.permissions === undefined) {
    if (checks === null)
      throw new UselessAnswer('the answer needs "permissions", rules or "all", as there is no checkUrl')
    return { result: 'accepted', identity: { ...who, permissions: checks(who) } }
  }
  const permissions = readGrant(answer.permissions, { tenant, user, clientId: request.clientId })
  if (typeof permissions === 'string') throw new UselessAnswer(`the permissions of the answer ${permissions}`)
  return { result: 'accepted', identity: { ...who, permissions } }
}

/** The answer to a check: `{ "allowed": true }`, or a status 403. Throws where it is neither. */
export function readCheck({ status, outcome, body }: HttpAnswer): boolean {
  if (status === 403) return false
  if (outcome !== 'ok') throw otherStatus(status, outcome)
  const { allowed } = objectOf(body)
  if (typeof allowed !== 'boolean') throw new UselessAnswer('the answer to a check needs "allowed": true or false')
  return allowed
}

/** Only 502, 503 and 504 say that the service is down. Any other status may be about this one request. */
function otherStatus(status: number, outcome: HttpAnswer['outcome']): Error {
  const message = `the webhook answered with ${describeStatus(status)}`
  if (status >= 502 && status <= 504) return new Error(message)
  return outcome === 'rejected' || isRedirect(status) ? new UselessAnswer(message) : new RequestDeclined(message)
}

function parse(body: string): Answer {
  const answer = objectOf(body)
  const unknown = Object.keys(answer).find((key) => !KEYS.has(key))
  if (unknown !== undefined) throw new UselessAnswer(`the answer has an unknown key ${JSON.stringify(unknown)}`)
  for (const key of ['tenant', 'user', 'reason']) {
    if (answer[key] !== undefined && typeof answer[key] !== 'string')
      throw new UselessAnswer(`the answer has a "${key}" that is no text`)
  }
  return answer as unknown as Answer
}

function objectOf(body: string): Record<string, unknown> {
  let value: unknown
  try {
    value = JSON.parse(body)
  } catch {
    // The text is not told: it may hold a secret.
    throw new UselessAnswer('the answer is no JSON')
  }
  if (typeof value !== 'object' || value === null) throw new UselessAnswer('the answer is no JSON object')
  return value as Record<string, unknown>
}
