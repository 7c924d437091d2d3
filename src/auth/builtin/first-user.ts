/**
 * Creates the user that the configuration names, once in the life of a cluster. A marker record is written atomically
 * with the user and is never deleted, so the user does not come back after its deletion. Only an edit of the
 * configuration changes it again: see {@link editFirstUser}.
 */

import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordKey, RecordWrite, StoredRecord } from '../../kv/records/index.ts'
import { userNameReader } from '../identity.ts'
import {
  FIRST_USER_MARKER,
  isMarked,
  listsAllNames,
  MARKER_WRITE,
  markOfPassword,
  markWrite,
} from './first-user-marks.ts'
import { decodeUser, encodeRole, encodeUser, type Role } from './records.ts'

export interface FirstUserOptions {
  /** The name of the user to create in a new cluster, as `NAME` or `TENANT/NAME`. If null, no user is created. */
  name: string | null
  passwordHash: string | null
  /** `plugins.tenantFromUser`. Default true. */
  tenantFromUser?: boolean
  /** The name of a role for back ends, which is created with the user. */
  backendRole?: string | null
  /** The name of a role for devices, which is created with the user. */
  deviceRole?: string | null
  report?: (change: FirstUserChange) => void
}

/** What the file did to a user or role, or what it left undone so as not to undo a command. */
export interface FirstUserChange {
  key: RecordKey
  action: 'create' | 'set password'
  isApplied: boolean
}

/** An edit of the options. */
export interface FirstUserEdit {
  name: boolean
  password: boolean
  role: boolean
  /** Whether the file had this hash before the edit. */
  hadPassword(passwordHash: string): Promise<boolean>
  /** Whether a command may have deleted a record that a release without marks created. */
  mayHaveBeenDeleted(key: RecordKey): Promise<boolean>
}

export { FIRST_USER_MARKER }

export const BACKEND_RULES: Role['rules'] = [{ effect: 'allow', action: 'both', topics: ['#'] }]
const DEVICE_RULES: Role['rules'] = [
  { effect: 'allow', action: 'publish', topics: ['devices/%u/#'] },
  { effect: 'allow', action: 'subscribe', topics: ['commands/%u/#'] },
]
/** The first user's role. It is not named `admin`, which an identity provider's tokens may claim for other reasons. */
const OWN_ROLE = 'first-user'
/** `#` does not match the broker's own topics. */
const OWN_RULES: Role['rules'] = [
  { effect: 'allow', action: 'both', topics: ['#', '$SYS/#', '$events/#', '$presence/#', '$sparkplug/#'] },
]

const RETRY_MS = 100
/**
 * Interval between warnings that the first user cannot be created yet. The first warning also waits this long, because
 * a cluster needs time to form.
 */
const WARN_MS = 30_000

/** Validates the configured name and password hash of a new cluster's initial user. Returns one line per problem. */
export function checkFirstUser(options: FirstUserOptions): string[] {
  const { name, passwordHash } = options
  if ((name === null) !== (passwordHash === null)) return ['set both name and passwordHash, or neither']
  const roles = [options.backendRole, options.deviceRole, OWN_ROLE].filter(Boolean)
  if (new Set(roles).size < roles.length)
    return [`backendRole and deviceRole must differ from each other and from "${OWN_ROLE}"`]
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
export function firstUserKeys(options: FirstUserOptions): FirstUserKey[] {
  const { name, tenantFromUser } = options
  if (name === null) return []
  const { tenant, user } = userNameReader(tenantFromUser)(name)
  const roles = [...namedRoles(options).keys(), OWN_ROLE].map(
    (role): FirstUserKey => ({ table: 'roles', tenant, name: role }),
  )
  return [...roles, { table: 'users', tenant, name: user }]
}

/** True if `record` is the first user, or one of the roles that came with it, as it was created. Only that write has the same version as the marker. */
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
  readonly #attempts: BackgroundTask
  #unwatch = () => {}
  #onSettled = () => {}

  constructor(options: FirstUserOptions, records: RecordStore, clock: Clock, log: Logger) {
    this.#options = options
    this.#records = records
    this.#clock = clock
    this.#log = log
    this.#warnMs = clock.monotonic() + WARN_MS
    this.#attempts = new BackgroundTask(
      clock,
      () => this.#attempt(options.name!),
      (error) => this.#failed(error),
    )
  }

  /**
   * Starts creating the cluster's initial user, which the configuration names. Resolves when the cluster has recorded
   * its creation, or after `waitMsMax`. Attempts continue in the background until {@link stop}.
   */
  async start(waitMsMax: number): Promise<void> {
    if (this.#options.name === null) return
    // A node may abandon a cluster that it founded, in order to join an older one. That replaces all stored users, so
    // try again to create the initial user that the configuration names.
    this.#unwatch = this.#records.watch((changed) => {
      if (changed !== null) return
      this.#attempts.cancel()
      this.#attempts.wake(RETRY_MS)
    })
    const settled = new Promise<void>((resolve) => (this.#onSettled = resolve))
    this.#attempts.run()
    await within(this.#clock, waitMsMax, settled)
  }

  stop(): void {
    this.#attempts.stop()
    this.#unwatch()
  }

  async #attempt(name: string): Promise<null> {
    if (this.#records.get(FIRST_USER_MARKER) === null) await this.#create(name)
    this.#onSettled()
    return null
  }

  #failed(error: unknown): number {
    if (this.#clock.monotonic() >= this.#warnMs) {
      this.#warnMs = this.#clock.monotonic() + WARN_MS
      this.#log.warn(
        { user: this.#options.name, reason: errorMessage(error) },
        'Cannot create the first user yet: retrying',
      )
    }
    return RETRY_MS
  }

  async #create(name: string): Promise<void> {
    const nowMs = Math.floor(this.#clock.now())
    // A conflict means that another node or a command was faster.
    if (
      !(await editFirstUser(this.#records, this.#options, CREATION, nowMs)) &&
      this.#records.get(FIRST_USER_MARKER) === null
    )
      throw new BrokerError('CONFLICT', `The user "${name}" is being changed concurrently`)
  }
}

/** Edits nothing, so it acts only in a cluster that has not created its first user. */
const CREATION: FirstUserEdit = {
  name: false,
  password: false,
  role: false,
  hadPassword: async () => false,
  mayHaveBeenDeleted: async () => true,
}

/**
 * Applies edited options without undoing a command. A missing user or role is created only the first time that the file
 * names it. An existing user gets the password only while it has the file's previous one, and keeps everything else.
 * Returns false after a conflict with another write.
 */
export async function editFirstUser(
  records: RecordStore,
  options: FirstUserOptions,
  edit: FirstUserEdit,
  nowMs: number,
): Promise<boolean> {
  const { name, passwordHash } = options
  if (name === null) return true
  await records.sync()
  const isFirst = records.get(FIRST_USER_MARKER) === null
  const writes: RecordWrite[] = isFirst ? [MARKER_WRITE] : []
  const changes: FirstUserChange[] = []
  const isNew = async (key: RecordKey): Promise<boolean> =>
    isFirst || (!isMarked(records, key) && (listsAllNames(records) || !(await edit.mayHaveBeenDeleted(key))))
  /** Adds the mark of a record, and its write unless that is null. */
  const add = async (key: RecordKey, write: RecordWrite | null): Promise<void> => {
    if (write !== null) writes.push(write, await markWrite(key, key.table === 'users' ? passwordHash : null))
    else if (!isMarked(records, key)) writes.push({ ...(await markWrite(key)), expected: 0 })
  }
  const create = async (write: RecordWrite, isNamed: boolean): Promise<void> => {
    const isApplied = isNamed && (await isNew(write))
    await add(write, isApplied ? { ...write, expected: 0 } : null)
    changes.push({ key: write, action: 'create', isApplied })
  }

  const user = userWrite(name, options, nowMs)
  for (const role of edit.role || isFirst ? roleWrites(user.tenant, options) : [])
    await (records.get(role) === null ? create(role, true) : add(role, null))
  const stored = records.get(user)
  if (stored === null) {
    if (isFirst || edit.name || edit.password) await create(user, isFirst || edit.name)
    const role = encodeRole({ tenant: user.tenant, name: OWN_ROLE, rules: OWN_RULES })
    const isCreated = changes.some(({ key, isApplied }) => key === user && isApplied)
    if (isCreated && records.get(role) === null) writes.push({ ...role, expected: 0 })
  } else if (edit.password && decodeUser(stored).passwordHash !== passwordHash) {
    const isApplied = await hasPasswordOfFile(records, stored, edit)
    await add(
      user,
      isApplied ? { ...encodeUser({ ...decodeUser(stored), passwordHash }), expected: stored.version } : null,
    )
    changes.push({ key: user, action: 'set password', isApplied })
  } else if (isFirst || edit.name) {
    await add(user, null)
  }
  if (writes.length > 0 && (await records.write(writes)).conflicts.length > 0) return false
  for (const change of changes) options.report?.(change)
  return true
}

/** The first and last conditions cover the users that a release without marks has written. */
async function hasPasswordOfFile(records: RecordStore, user: StoredRecord, edit: FirstUserEdit): Promise<boolean> {
  const { passwordHash } = decodeUser(user)
  if (passwordHash === null) return false
  const mark = await markOfPassword(records, user, passwordHash)
  return (
    isUnchangedFirstUser(records, user) ||
    mark === 'file' ||
    // A command may have set an assumed password, so it gives way to a new hash, but not to a name or block that returns.
    (mark === 'assumed' && !edit.name) ||
    (await edit.hadPassword(passwordHash))
  )
}

function userWrite(login: string, { passwordHash, tenantFromUser }: FirstUserOptions, createdMs: number): RecordWrite {
  const { tenant, user: name } = userNameReader(tenantFromUser)(login)
  return encodeUser({ tenant, name, passwordHash, roles: [OWN_ROLE], disabled: false, clientId: null, createdMs })
}

function namedRoles({ backendRole, deviceRole }: FirstUserOptions): Map<string, Role['rules']> {
  const roles = new Map<string, Role['rules']>()
  if (typeof backendRole === 'string') roles.set(backendRole, BACKEND_RULES)
  if (typeof deviceRole === 'string') roles.set(deviceRole, DEVICE_RULES)
  return roles
}

function roleWrites(tenant: string, options: FirstUserOptions): RecordWrite[] {
  return Array.from(namedRoles(options), ([name, rules]) => encodeRole({ tenant, name, rules }))
}
