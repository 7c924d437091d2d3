/**
 * Creates the user that the configuration names, once in the life of a cluster. A marker record is written atomically
 * with the user and is never deleted, so the user does not come back after its deletion. Only an edit of the
 * configuration changes it again: see {@link editFirstUser}.
 */

import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordKey, RecordWrite, StoredRecord } from '../../kv/records/index.ts'
import { userNameReader } from '../identity.ts'
import { decodeUser, encodeRole, encodeUser } from './records.ts'

export interface FirstUserOptions {
  /** The name of the user to create in a new cluster, as `NAME` or `TENANT/NAME`. If null, no user is created. */
  name: string | null
  passwordHash: string | null
  /** `plugins.tenantFromUser`. Default true. */
  tenantFromUser?: boolean
  /** The name of a role for back ends, which is created with the user. */
  backendRole?: string | null
  /** Resolves once limits may be stored. */
  requireLimitsGate?: () => Promise<void>
}

export const FIRST_USER_MARKER: RecordKey = { table: 'markers', tenant: '', name: 'first-user' }
const MARKER_WRITE: RecordWrite = { ...FIRST_USER_MARKER, value: Buffer.from('{}'), expected: 0 }
const RETRY_MS = 100
/** At 500 messages a second, this queue holds half an hour. */
const BACKEND_LIMITS = { queueMessagesMax: 1_000_000, queueBytesMax: 1024 ** 3 }
/**
 * Interval between warnings that the first user cannot be created yet. The first warning also waits this long, because
 * a cluster needs time to form.
 */
const WARN_MS = 30_000

/** Validates the configured name and password hash of a new cluster's initial user. Returns one line per problem. */
export function checkFirstUser(options: FirstUserOptions): string[] {
  const { name, passwordHash } = options
  if ((name === null) !== (passwordHash === null)) return ['set both name and passwordHash, or neither']
  try {
    if (name !== null) roleWrites(userWrite(name, options, 0).tenant, options)
    return []
  } catch (error) {
    return [errorMessage(error)]
  }
}

export interface FirstUserKey extends RecordKey {
  table: 'users' | 'roles'
}

/** Returns the keys of the records that these options create, with the user last. */
export function firstUserKeys({ name, backendRole, tenantFromUser }: FirstUserOptions): FirstUserKey[] {
  if (name === null) return []
  const { tenant, user } = userNameReader(tenantFromUser)(name)
  const roles: FirstUserKey[] = backendRole ? [{ table: 'roles', tenant, name: backendRole }] : []
  return [...roles, { table: 'users', tenant, name: user }]
}

/** True if `record` is the first user, or the role for back ends, as it was created. Only that write has the same version as the marker. */
export function isUnchangedFirstUser(records: Pick<RecordStore, 'get'>, record: StoredRecord): boolean {
  return (
    (record.table === 'users' || record.table === 'roles') && records.get(FIRST_USER_MARKER)?.version === record.version
  )
}

export class FirstUser {
  readonly #options: FirstUserOptions
  readonly #records: RecordStore
  readonly #clock: Clock
  readonly #log: Logger
  #warnMs: number
  #isBusy = false
  #stopped = false
  #cancelRetry = () => {}
  #unwatch = () => {}
  #onSettled = () => {}

  constructor(options: FirstUserOptions, records: RecordStore, clock: Clock, log: Logger) {
    this.#options = options
    this.#records = records
    this.#clock = clock
    this.#log = log
    this.#warnMs = clock.monotonic() + WARN_MS
  }

  /**
   * Starts creating the cluster's initial user, which the configuration names. Resolves when the cluster has recorded
   * its creation, or after `waitMsMax`. Attempts continue in the background until {@link stop}.
   */
  async start(waitMsMax: number): Promise<void> {
    const { name } = this.#options
    if (name === null) return
    // A node may abandon a cluster that it founded, in order to join an older one. That replaces all stored users, so
    // try again to create the initial user that the configuration names.
    this.#unwatch = this.#records.watch((changed) => {
      if (changed === null) this.#retry(name)
    })
    const settled = new Promise<void>((resolve) => (this.#onSettled = resolve))
    void this.#attempt(name)
    await within(this.#clock, waitMsMax, settled)
  }

  stop(): void {
    this.#stopped = true
    this.#unwatch()
    this.#cancelRetry()
  }

  #retry(name: string): void {
    this.#cancelRetry()
    if (!this.#stopped) this.#cancelRetry = this.#clock.after(RETRY_MS, () => void this.#attempt(name))
  }

  async #attempt(name: string): Promise<void> {
    if (this.#isBusy) return this.#retry(name)
    this.#isBusy = true
    try {
      if (this.#records.get(FIRST_USER_MARKER) === null) await this.#create(name)
      this.#onSettled()
    } catch (error) {
      if (this.#clock.monotonic() >= this.#warnMs) {
        this.#warnMs = this.#clock.monotonic() + WARN_MS
        this.#log.warn({ user: name, reason: errorMessage(error) }, 'Cannot create the first user yet: retrying')
      }
      this.#retry(name)
    }
    this.#isBusy = false
  }

  async #create(name: string): Promise<void> {
    const user = userWrite(name, this.#options, Math.floor(this.#clock.now()))
    const roles = roleWrites(user.tenant, this.#options).filter((role) => this.#records.get(role) === null)
    if (roles.length > 0) await this.#options.requireLimitsGate?.()
    const { conflicts } = await this.#records.write([MARKER_WRITE, { ...user, expected: 0 }, ...roles])
    if (conflicts.length === 0) this.#log.info({ user: user.name, tenant: user.tenant }, 'Created the first user')
    // The configured initial user already exists, so leave it unchanged. Store only the marker that records its
    // creation. The marker keeps the user from being created again after an operator deletes it.
    else if (!conflicts.includes(0)) await this.#records.write([MARKER_WRITE])
  }
}

/**
 * Applies edited options. An existing user gets the password and keeps everything else. A missing user or role is
 * created only if its name was edited, so that a new hash revives no deleted user.
 * Returns false after a conflict with another write.
 */
export async function editFirstUser(
  records: RecordStore,
  options: FirstUserOptions,
  edited: { name: boolean; password: boolean; role: boolean },
  nowMs: number,
): Promise<boolean> {
  const { name, passwordHash } = options
  if (name === null) return true
  await records.sync()
  const isFirst = records.get(FIRST_USER_MARKER) === null
  const created = userWrite(name, options, nowMs)
  const roles = edited.role || isFirst ? roleWrites(created.tenant, options) : []
  const writes: RecordWrite[] = roles.flatMap((role) => (records.get(role) === null ? { ...role, expected: 0 } : []))
  if (writes.length > 0) await options.requireLimitsGate?.()
  if (isFirst) writes.push(MARKER_WRITE)
  const stored = records.get(created)
  if (stored === null) {
    if (edited.name || isFirst) writes.push({ ...created, expected: 0 })
  } else if (edited.password && decodeUser(stored).passwordHash !== passwordHash) {
    writes.push({ ...encodeUser({ ...decodeUser(stored), passwordHash }), expected: stored.version })
  }
  return writes.length === 0 || (await records.write(writes)).conflicts.length === 0
}

function userWrite(login: string, { passwordHash, tenantFromUser }: FirstUserOptions, createdMs: number): RecordWrite {
  const { tenant, user: name } = userNameReader(tenantFromUser)(login)
  return encodeUser({ tenant, name, passwordHash, roles: [], disabled: false, clientId: null, createdMs })
}

function roleWrites(tenant: string, { backendRole: name = null }: FirstUserOptions): RecordWrite[] {
  if (name === null) return []
  return [
    encodeRole({ tenant, name, rules: [{ effect: 'allow', action: 'both', topics: ['#'] }], limits: BACKEND_LIMITS }),
  ]
}
