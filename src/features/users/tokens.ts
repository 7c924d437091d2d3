import { randomBytes, timingSafeEqual } from 'node:crypto'
import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { decodeToken, encodeToken, type Token, validateName } from '../../auth/builtin/records.ts'
import { NAME_PREFIX as PERSON_PREFIX } from '../../auth/oidc/claims.ts'
import { endSessionsOf } from '../../auth/oidc/sessions.ts'
import { BrokerError } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordPosition } from '../../kv/records/index.ts'
import {
  ANONYMOUS,
  type ApiCaller,
  checkRole,
  keyOfStoredToken,
  STORED_TOKEN_PREFIX,
  STORED_TOKEN_RANDOM_BYTES,
  type StoredTokens,
} from '../../rpc/access/api-access.ts'
import { digestOf } from '../../rpc/access/token-table.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import type { CREATED_TOKEN, NEW_TOKEN, TOKENS } from './schemas.ts'

export type TokenInfo = Omit<Token, 'secretHash'>

export type TokenList = Static<typeof TOKENS>

export type TokenRequest = Output<typeof NEW_TOKEN> & Pick<Token, 'tenant'>

export type CreatedToken = Static<typeof CREATED_TOKEN>

/**
 * The valid names of stored API tokens. A `.` is not allowed, so that logs cannot confuse a stored token with the
 * configured credentials `api.token` and `cluster.secret`.
 */
const NAME = /^[\p{L}\p{N}_@-]{1,64}$/u
const RECHECK_MS = 500

/**
 * Manages and authenticates the API tokens that are stored in the cluster.
 *
 * A token's secret is a fixed prefix followed by base64url data: 32 random bytes, then `tenant/name`. The secret thus
 * identifies the token's stored record. Authentication is a single read of the local replica and needs no cache.
 */
export class Tokens implements StoredTokens {
  readonly #records: RecordStore
  readonly #clock: Clock
  readonly #quotas: CountQuotas | undefined

  constructor(records: RecordStore, clock: Clock, quotas?: CountQuotas) {
    this.#quotas = quotas
    this.#records = records
    this.#clock = clock
  }

  find(secret: string): ApiCaller | null {
    const position = parsePosition(keyOfStoredToken(secret))
    const record = position && this.#records.get({ table: 'tokens', ...position })
    if (record === null) return null
    const { name, role, tenant, secretHash, expiresMs } = decodeToken(record)
    if (!timingSafeEqual(digestOf(secret), Buffer.from(secretHash, 'hex'))) return null
    if (expiresMs !== null && expiresMs <= this.#clock.now()) return null
    return { name, role, tenant: tenant as TenantId | null }
  }

  watch(secret: string, onRevoked: () => void): () => void {
    const checks = new BackgroundTask(this.#clock, () => {
      if (!this.#records.loaded || this.find(secret) !== null) return RECHECK_MS
      onRevoked()
      return null
    })
    checks.wake(RECHECK_MS)
    return () => checks.stop()
  }

  /**
   * Lists one page of API tokens.
   * @param tenant the tenant whose tokens to list; null lists the cluster-wide tokens and then those of all tenants
   */
  list(tenant: string | null, { after, limit }: { after?: string | undefined; limit: number }): TokenList {
    const position = after === undefined ? null : parsePosition(after)
    if (after !== undefined && (position === null || (tenant !== null && position.tenant !== tenant))) {
      throw new BrokerError('INVALID_ARGUMENT', '"after" must be the value of "next" from the previous page')
    }
    const page = this.#records.scan({ table: 'tokens', tenant: tenant ?? undefined, after: position, limit })
    return {
      tokens: page.records.map((record) => infoOf(decodeToken(record))),
      next: page.next && formatPosition(page.next),
    }
  }

  async create({ tenant, name, role, expiresSeconds }: TokenRequest, caller: ApiCaller): Promise<CreatedToken> {
    checkRole(caller, role)
    if (!NAME.test(name) || name === ANONYMOUS.name) {
      const rule = `use 1 to 64 letters, digits and _ @ -, other than "${ANONYMOUS.name}"`
      throw new BrokerError('INVALID_ARGUMENT', `Invalid token name ${JSON.stringify(name.slice(0, 100))}: ${rule}`)
    }
    await this.#records.sync()
    const key = Buffer.from(formatPosition({ tenant: tenant ?? '', name }))
    const secret =
      STORED_TOKEN_PREFIX + Buffer.concat([randomBytes(STORED_TOKEN_RANDOM_BYTES), key]).toString('base64url')
    const createdMs = Math.floor(this.#clock.now())
    const expiresMs = expiresSeconds === undefined ? null : createdMs + expiresSeconds * 1000
    const token = { tenant, name, role, createdMs, expiresMs, secretHash: digestOf(secret).toString('hex') }
    const write = { ...encodeToken(token), expected: 0 }
    const countMax = countQuotaOf(this.#quotas, tenant, 'tokensMax')
    const { conflicts, isOverLimit } = await this.#records.write([write], { countMax })
    if (isOverLimit) {
      throw new BrokerError(
        'QUOTA_EXCEEDED',
        `There are already ${countMax} tokens ${scopeOf(tenant)}, which is the limit${tenant === null ? '' : ' (tokensMax)'}: delete one first`,
      )
    }
    if (conflicts.length === 0) return { ...infoOf(token), token: secret }
    throw new BrokerError('CONFLICT', `A token "${name}" already exists ${scopeOf(tenant)}`)
  }

  /** Deletes a stored token, or the console sessions of a person who has signed in with OpenID Connect. */
  async delete(tenant: string | null, name: string): Promise<void> {
    if (name.startsWith(PERSON_PREFIX)) {
      if ((await endSessionsOf(this.#records, tenant, name)) > 0) return
      throw new BrokerError(
        'NOT_FOUND',
        `${JSON.stringify(name.slice(0, 200))} has no console session ${scopeOf(tenant)}`,
      )
    }
    validateName('token name', name)
    const key = { table: 'tokens', tenant: tenant ?? '', name } as const
    await this.#records.sync()
    if (this.#records.get(key) === null) {
      throw new BrokerError('NOT_FOUND', `There is no stored token "${name}" ${scopeOf(tenant)}`)
    }
    await this.#records.write([{ ...key, value: null }])
  }
}

function formatPosition({ tenant, name }: RecordPosition): string {
  return `${tenant}/${name}`
}

function parsePosition(text: string): RecordPosition | null {
  const match = /^([^/\0]{0,128})\/([^\0]{1,256})$/.exec(text)
  return match && { tenant: match[1]!, name: match[2]! }
}

function scopeOf(tenant: string | null): string {
  return tenant === null ? 'for the whole cluster' : `in tenant "${tenant}"`
}

function infoOf({ secretHash: _, ...token }: Token): TokenInfo {
  return token
}
