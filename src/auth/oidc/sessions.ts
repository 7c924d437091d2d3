import { randomBytes } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../base/time/clock.ts'
import { isTenantName, type TenantId } from '../../domain/ids.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { RECORD_LIMITS, type RecordKey, type RecordWrite, type StoredRecord } from '../../kv/records/index.ts'
import { SESSION_TOKEN_PREFIX } from '../../rpc/access/api-access.ts'
import { digestOf } from '../../rpc/access/token-table.ts'
import { isStillGranted, type Person } from './claims.ts'
import type { OidcOptions } from './options.ts'

const RECORD_PREFIX = 'console-session/'
const RANDOM_BYTES = 32
/** Maximum sessions of one person. A further sign-in ends the oldest. */
const PERSON_SESSIONS_MAX = 20
/** The same for one tenant, or for all people with cluster-wide roles. These sessions fit into one page of records. */
const SESSIONS_MAX = 800
/** Limits the reads from the leader that callers can cause with unknown tokens. */
const SYNCS_PER_SECOND = 50

interface Session extends Person {
  issuer: string
  createdMs: number
  /** Keeps a session from becoming valid again when `sessionSeconds` is raised. */
  expiresMs: number
}

/**
 * The console's sessions, which are replicated to every node. A token has 32 random bytes and the tenant. Its hash names
 * the record, which is stored under that tenant, so that it is deleted with it. Backups contain no sessions.
 */
export class Sessions {
  readonly #options: OidcOptions
  readonly #records: RecordStore
  readonly #clock: Clock
  readonly #syncs: TokenBucket

  constructor(options: OidcOptions, records: RecordStore, clock: Clock) {
    this.#options = options
    this.#records = records
    this.#clock = clock
    this.#syncs = new TokenBucket(SYNCS_PER_SECOND, clock.monotonic())
  }

  /** Stores a session, and returns its token. The same write deletes the tenant's expired and surplus sessions. */
  async create(person: Person): Promise<string> {
    const { tenant, ...stored } = person
    const bytes = Buffer.concat([randomBytes(RANDOM_BYTES), Buffer.from(tenant ?? '')])
    const token = SESSION_TOKEN_PREFIX + bytes.toString('base64url')
    const { issuer, sessionSeconds } = this.#options
    const createdMs = Math.floor(this.#clock.now())
    const session = { ...stored, issuer, createdMs, expiresMs: createdMs + sessionSeconds * 1000 }
    await this.#records.sync()
    await this.#records.write([
      { ...keyOf(token)!, value: Buffer.from(JSON.stringify(session)) },
      ...this.#displacedBy(person).map(deletionOf),
    ])
    return token
  }

  /** Returns the session's person, or the reason why there is none. */
  async verify(token: string): Promise<Person | string> {
    const key = keyOf(token)
    if (key !== null && this.#records.get(key) === null) {
      // Another node may have stored the session a moment ago.
      if (!this.#syncs.tryTake(this.#clock.monotonic()))
        throw new BrokerError('OVERLOADED', 'Too many requests have unknown console sessions: retry later')
      await this.#records.sync()
    }
    return this.#find(key)
  }

  /** A session does not end because this node's replica is being replaced. */
  isValid(token: string): boolean {
    return !this.#records.loaded || typeof this.#find(keyOf(token)) !== 'string'
  }

  /** Deletes a session that {@link verify} has found. */
  async delete(token: string): Promise<void> {
    await this.#records.write([{ ...keyOf(token)!, value: null }])
  }

  #find(key: RecordKey | null): Person | string {
    const record = key && this.#records.get(key)
    if (record === null) return 'the session has ended'
    const session = decode(record)
    if (this.#hasExpired(session)) return 'the session has expired'
    const isGranted = session.issuer === this.#options.issuer && isStillGranted(session, this.#options)
    return isGranted ? session : 'api.oidc has changed since the session began'
  }

  #hasExpired({ createdMs, expiresMs }: Session): boolean {
    return this.#clock.now() >= Math.min(expiresMs, createdMs + this.#options.sessionSeconds * 1000)
  }

  #displacedBy({ subject, tenant }: Person): StoredRecord[] {
    const newestFirst = sessionsIn(this.#records, tenant).toSorted((a, b) => b.version - a.version)
    const displaced: StoredRecord[] = []
    let kept = 1
    let own = 1
    for (const record of newestFirst) {
      const session = decode(record)
      const isSurplus = session.subject === subject && ++own > PERSON_SESSIONS_MAX
      if (this.#hasExpired(session) || isSurplus || ++kept > SESSIONS_MAX) displaced.push(record)
    }
    return displaced.slice(1 - RECORD_LIMITS.batchMax)
  }
}

/** Ends the sessions of the person with this name, and returns their number. It works without `api.oidc`. */
export async function endSessionsOf(records: RecordStore, tenant: string | null, name: string): Promise<number> {
  await records.sync()
  const writes = sessionsIn(records, tenant)
    .filter((record) => decode(record).name === name)
    .map(deletionOf)
  for (let i = 0; i < writes.length; i += RECORD_LIMITS.batchMax)
    await records.write(writes.slice(i, i + RECORD_LIMITS.batchMax))
  return writes.length
}

function sessionsIn(records: RecordStore, tenant: string | null): StoredRecord[] {
  return records.scan({ table: 'markers', tenant: tenant ?? '', prefix: RECORD_PREFIX, limit: RECORD_LIMITS.pageMax })
    .records
}

function deletionOf({ table, tenant, name }: RecordKey): RecordWrite {
  return { table, tenant, name, value: null }
}

function keyOf(token: string): RecordKey | null {
  if (!token.startsWith(SESSION_TOKEN_PREFIX)) return null
  const tenant = Buffer.from(token.slice(SESSION_TOKEN_PREFIX.length), 'base64url').subarray(RANDOM_BYTES).toString()
  if (tenant !== '' && !isTenantName(tenant)) return null
  return { table: 'markers', tenant, name: RECORD_PREFIX + digestOf(token).toString('hex') }
}

function decode({ tenant, value }: StoredRecord): Session {
  return { ...JSON.parse(Buffer.from(value).toString()), tenant: (tenant || null) as TenantId | null }
}
