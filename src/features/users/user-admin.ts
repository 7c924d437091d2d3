import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { TenantPolicies } from '../../auth/builtin/policy.ts'
import {
  DEFAULT_ROLE,
  decodeUser,
  encodeUser,
  type Limited,
  type User,
  validateName,
} from '../../auth/builtin/records.ts'
import type { DeviceSecret } from '../../auth/device-secrets.ts'
import { InterruptedImport } from '../../auth/device-secrets.ts'
import { generateSecret } from '../../auth/generated-secret.ts'
import { hashPassword, isHashOf } from '../../auth/password.ts'
import type { PasswordChecker } from '../../auth/passwords/checker.ts'
import { WorkPool } from '../../auth/work-pool.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import type { Clock } from '../../base/time/clock.ts'
import { checkVersion } from '../../base/version-check.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { RECORD_LIMITS, type RecordWrite, recordBytes } from '../../kv/records/index.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import type { TenantSettings } from '../../tenant/settings.ts'
import {
  CAPPED_LIMITS,
  type ClientLimits,
  parseUserLimits,
  type UserLimits,
  withUserLimits,
} from '../../tenant/user-limits.ts'
import { type NetworkWarnings, userWarnings, type Warned, withWarnings } from '../typing-warnings.ts'
import { type Ceiling, withinCeiling } from './ceiling.ts'
import { hasDefaultRole, storeEmptyDefault } from './default-role.ts'
import type { ConflictPolicy } from './files/formats.ts'
import { type ImportCounter, requestCounter } from './import-limits.ts'
import { type NameQuery, scanOf } from './role-admin.ts'
import type { COMPARISON, IMPORTED, USERS } from './schemas.ts'
import { getsSecret, loginOf } from './secrets.ts'
import { hasLimits, type LimitsGate, type UserInput, validateUserInput } from './user-input.ts'

/** A user as the API shows it, without the password hash. */
export interface UserInfo extends Omit<User, 'passwordHash'>, Warned {
  hasPassword: boolean
  version: number
}

export interface UserList extends Output<typeof USERS> {
  users: UserInfo[]
}

export interface ChangeOptions {
  checkpoint?: Checkpoint
  /** Set if a tenant's own token makes the change. */
  ceiling?: Ceiling | undefined
}

export interface ImportOptions extends ChangeOptions {
  onConflict: ConflictPolicy
  dryRun: boolean
  /** Generates secrets for the users that {@link getsSecret} selects. */
  generate?: boolean | undefined
}

/** Awaited between the steps of a change, so that other work can run. It throws to stop the change. */
type Checkpoint = () => Promise<void>

export type ImportCounts = Omit<ImportResult, 'secrets'>

export type ImportResult = Omit<Static<typeof IMPORTED>, 'warnings'>

/** What an import has done so far. `secrets` includes those of a write in flight, by user name. */
interface ImportProgress {
  counts: ImportCounts
  secrets: Map<string, DeviceSecret>
}

/** How a stored user relates to an input of the same name. */
export type Comparison = Static<typeof COMPARISON>

export interface UserAdminOptions {
  records: RecordStore
  clock: Clock
  /** Whether this node runs with `plugins.auth: builtin`. */
  active: boolean
  /** Maximum number of users per tenant. Default 5,000,000. */
  usersMax?: number
  quotas?: CountQuotas
  /** Whether the text before a `/` in a login is the tenant. Default: true. */
  tenantFromUser?: boolean
  requireLimitsGate?: LimitsGate
  networkWarnings?: NetworkWarnings
  passwords?: Pick<PasswordChecker, 'passwordSet'>
}

const USERS_MAX = 5_000_000
/** Maximum attempts to write a user. A write is retried if another request changed the same user at the same time. */
const ATTEMPTS_MAX = 5
const EXPORT_PAGE = 500
/**
 * Users are written in batches, and a batch is closed once it reaches this many bytes. The last user added can take it
 * over this size, so the size leaves a margin below the storage limit for a batch.
 */
const BATCH_BYTES = RECORD_LIMITS.batchBytesMax - 2 * RECORD_LIMITS.valueBytesMax

/** Manages the users of `plugins.auth: builtin`. Reads use the local replica, so they work without a quorum. */
export class UserAdmin {
  readonly tenantFromUser: boolean
  readonly #records: RecordStore
  readonly #networkWarnings: NetworkWarnings
  readonly #clock: Clock
  readonly #active: boolean
  readonly #usersMax: number
  readonly #quotas: CountQuotas | undefined
  readonly #passwords: UserAdminOptions['passwords']
  readonly #requireLimitsGate: UserAdminOptions['requireLimitsGate']
  /**
   * Hashes the passwords of new or changed users. It runs one hash at a time, so that the other threads of libuv's pool
   * stay free for the store.
   */
  readonly #hashes: WorkPool

  constructor({
    records,
    clock,
    active,
    usersMax = USERS_MAX,
    quotas,
    tenantFromUser = true,
    requireLimitsGate,
    networkWarnings = () => [],
    passwords,
  }: UserAdminOptions) {
    this.#passwords = passwords
    this.#requireLimitsGate = requireLimitsGate
    this.#usersMax = usersMax
    this.#quotas = quotas
    this.tenantFromUser = tenantFromUser
    this.#records = records
    this.#networkWarnings = networkWarnings
    this.#clock = clock
    this.#active = active
    this.#hashes = new WorkPool({ clock, runningMax: 1, waitingMax: 100, waitMsMax: 10_000 })
  }

  list(tenant: string, query: NameQuery): UserList {
    const { records, next } = this.#records.scan(scanOf('users', tenant, query))
    const users = records.map((record) => this.#infoOf(decodeUser(record), record.version))
    return {
      users,
      next: next?.name ?? null,
      total: this.#records.count('users', tenant),
      active: this.#active,
      tenantFromUser: this.tenantFromUser,
    }
  }

  /** @param settings the tenant's, to which capped limits are reduced */
  show(tenant: string, name: string, settings?: TenantSettings): UserInfo & { effectiveLimits?: UserLimits } {
    const { user, version } = this.#require(tenant, name)
    const limits = new TenantPolicies(this.#records, tenant).limitsOf(user)
    return { ...this.#infoOf(user, version), ...(limits && { effectiveLimits: effectiveLimitsOf(limits, settings) }) }
  }

  async create(
    tenant: string,
    input: UserInput,
    { checkpoint, ceiling }: ChangeOptions = {},
  ): Promise<UserInfo & { active: boolean }> {
    await this.#validate(tenant, [input], true, { ceiling })
    const hashed = await this.#hashed(tenant, input, checkpoint)
    const user = this.#merge(tenant, hashed, null, ceiling)
    const write = { ...encodeUser(user), expected: 0 }
    if (hasDefaultRole(user)) await storeEmptyDefault(this.#records, tenant)
    const { conflicts, isOverLimit, version } = await this.#records.write([write], { countMax: this.#limitOf(tenant) })
    if (isOverLimit) throw this.#overLimit(tenant, 1)
    if (conflicts.length === 0) {
      this.#addVerifier(tenant, hashed)
      return { ...this.#infoOf(user, version), active: this.#active }
    }
    throw new BrokerError(
      'CONFLICT',
      `The user "${input.name}" already exists in tenant "${tenant}": change it with \`flockmq users set\` or \`flockmq users passwd\``,
    )
  }

  /** Sets the given fields of a user, and keeps the others. With `version`, the stored user must still have it. */
  async update(
    tenant: string,
    input: UserInput,
    { checkpoint, ceiling, version }: ChangeOptions & { version?: number | undefined } = {},
  ): Promise<UserInfo> {
    await this.#validate(tenant, [input], false, { ceiling })
    // Another hash would disconnect the user's clients, so a repeated password keeps its hash, unless that is an imported kind.
    const before = this.#find(tenant, input.name)?.user
    const kept = before?.passwordHash?.startsWith('$scrypt$')
      ? await this.#keepingHash(input, before, checkpoint)
      : null
    const hashed = kept ?? (await this.#hashed(tenant, input, checkpoint))
    const contended = () => beingChanged(input.name)
    return compareAndSet(ATTEMPTS_MAX, contended, async () => {
      const stored = this.#require(tenant, input.name)
      checkVersion(`user "${input.name}"`, version, stored.version)
      const user = this.#merge(tenant, hashed, stored.user, ceiling)
      if (hasDefaultRole(user)) await storeEmptyDefault(this.#records, tenant)
      const written = await this.#records.write([{ ...encodeUser(user), expected: stored.version }])
      if (written.conflicts.length > 0) return RETRY
      this.#addVerifier(tenant, hashed)
      return this.#infoOf(user, written.version)
    })
  }

  async delete(tenant: string, name: string): Promise<void> {
    await this.#records.sync()
    this.#require(tenant, name)
    await this.#records.write([{ table: 'users', tenant, name, value: null }])
  }

  /** Returns a counter with which the reader of a file stops as soon as {@link import} is certain to refuse it. */
  async importCounter(tenant: string, { onConflict, generate }: ImportOptions): Promise<ImportCounter> {
    const countForRequest = requestCounter(onConflict, generate)
    await this.#records.sync()
    const stored = this.#records.count('users', tenant)
    // A file may list all stored users, even if the limit has been lowered below their number.
    const listedMax = Math.max(stored, this.#limitOf(tenant))
    let listed = 0
    return (input) => {
      countForRequest(input)
      if (++listed > listedMax) throw this.#overLimit(tenant, `${listed - stored} or more`)
    }
  }

  /** Validates all users, and then writes them in batches. Repeating an interrupted import is safe. */
  async import(tenant: string, inputs: readonly UserInput[], options: ImportOptions): Promise<ImportResult> {
    const { checkpoint = yieldToEventLoop, ceiling, onConflict, generate } = options
    inputs.forEach(requestCounter(onConflict, generate))
    await this.#validate(tenant, inputs, true, { checkpoint, ceiling })
    const counts = { created: 0, updated: 0, unchanged: 0, skipped: 0 }
    const secrets = new Map<string, DeviceSecret>()
    try {
      await this.#writeAll(tenant, inputs, options, { counts, secrets })
    } catch (error) {
      throw secrets.size > 0 && error instanceof BrokerError
        ? new InterruptedImport(error, [...secrets.values()])
        : error
    }
    return generate ? { ...counts, secrets: [...secrets.values()] } : counts
  }

  compare(tenant: string, { name, passwordHash }: UserInput): Comparison {
    const user = this.#find(tenant, name)?.user
    if (user === undefined) return { exists: false, hasSameHash: false, clientId: null }
    return { exists: true, hasSameHash: user.passwordHash === passwordHash, clientId: user.clientId }
  }

  async #writeAll(
    tenant: string,
    inputs: readonly UserInput[],
    options: ImportOptions,
    progress: ImportProgress,
  ): Promise<void> {
    const { checkpoint = yieldToEventLoop } = options
    const { counts } = progress
    for (const batch of batchesOf(inputs)) {
      await checkpoint()
      let pending: UserInput[] = []
      for (const input of batch) {
        // The write reads the user too, so it is read here only for a dry run, or to avoid a slow hash.
        const stored = options.dryRun || input.password !== undefined ? this.#find(tenant, input.name)?.user : undefined
        if (stored && options.onConflict === 'skip') {
          counts.skipped++
          continue
        }
        const kept = stored && (await this.#keepingHash(input, stored, checkpoint))
        if (!options.dryRun) pending.push(kept ?? (await this.#hashed(tenant, input, checkpoint)))
        else if (!stored) counts.created++
        else {
          const keepsPassword = kept && !(options.generate && getsSecret(input, true, options.onConflict))
          counts[
            keepsPassword && isSameUser(this.#merge(tenant, kept, stored, options.ceiling), stored)
              ? 'unchanged'
              : 'updated'
          ]++
        }
      }
      const contended = () => beingChanged(pending[0]!.name)
      await compareAndSet(ATTEMPTS_MAX, contended, async () => {
        pending = await this.#writeSome(tenant, pending, options, progress)
        return pending.length === 0 ? undefined : RETRY
      })
    }
  }

  /** Reads all users of a tenant with their hashes. The caller yields between the pages. */
  async *export(tenant: string): AsyncGenerator<User[]> {
    await this.#records.sync()
    let after: string | undefined
    do {
      const { records, next } = this.#records.scan(scanOf('users', tenant, { after, limit: EXPORT_PAGE }))
      yield records.map(decodeUser)
      after = next?.name
    } while (after !== undefined)
  }

  /**
   * Writes users and counts the results in `counts`. Returns the users that were not written because another request
   * changed them at the same time.
   */
  async #writeSome(
    tenant: string,
    inputs: UserInput[],
    { onConflict, ceiling, generate }: ImportOptions,
    { counts, secrets }: ImportProgress,
  ): Promise<UserInput[]> {
    const conflicting: UserInput[] = []
    for (let next = 0; next < inputs.length;) {
      const writes: (RecordWrite & { input: UserInput })[] = []
      let needsDefault = false
      for (let bytes = 0; next < inputs.length && bytes < BATCH_BYTES; next++) {
        const input = inputs[next]!
        const stored = this.#find(tenant, input.name)
        if (stored !== null && onConflict === 'skip') {
          counts.skipped++
          continue
        }
        const user = this.#merge(tenant, input, stored?.user ?? null, ceiling)
        if (generate && getsSecret(input, stored !== null, onConflict)) {
          const { password, passwordHash } = generateSecret()
          const username = loginOf(tenant, user.name, this.tenantFromUser)
          secrets.set(user.name, { username, password, clientId: user.clientId, passwordHash })
          user.passwordHash = passwordHash
        }
        if (stored !== null && isSameUser(user, stored.user)) {
          counts.unchanged++
          this.#addVerifier(tenant, input)
          continue
        }
        const write = encodeUser(user)
        needsDefault ||= hasDefaultRole(user)
        bytes += recordBytes(write)
        writes.push({ ...write, expected: stored?.version ?? 0, input })
      }
      if (writes.length === 0) continue
      if (needsDefault) await storeEmptyDefault(this.#records, tenant)
      const result = await this.#records.write(
        writes.map(({ input: _, ...write }) => write),
        { onConflict: 'skip', countMax: this.#limitOf(tenant) },
      )
      if (result.isOverLimit) throw this.#overLimit(tenant, writes.filter(({ expected }) => expected === 0).length)
      const conflicts = new Set(result.conflicts)
      for (const index of conflicts) secrets.delete(writes[index]!.input.name)
      for (const [index, { expected, input }] of writes.entries()) {
        if (conflicts.has(index)) conflicting.push(input)
        else {
          counts[expected === 0 ? 'created' : 'updated']++
          this.#addVerifier(tenant, input)
        }
      }
    }
    return conflicting
  }

  /**
   * Validates users before they are written, and checks that their roles exist. Without that check, a misspelled role
   * would silently create a user with no access.
   */
  async #validate(
    tenant: string,
    inputs: readonly UserInput[],
    mayCreate: boolean,
    { checkpoint, ceiling }: ChangeOptions,
  ): Promise<void> {
    const names = new Set<string>()
    const roles = new Set([DEFAULT_ROLE])
    let added = 0
    await this.#records.sync()
    if (inputs.some(hasLimits)) await this.#requireLimitsGate?.(inputs)
    const mayNotFit = mayCreate && this.#records.count('users', tenant) + inputs.length > this.#limitOf(tenant)
    for (const batch of batchesOf(inputs)) {
      if (names.size > 0) await checkpoint?.()
      for (const input of batch) {
        validateUserInput(input)
        if (ceiling && hasLimits(input)) limitedOf(input, this.#find(tenant, input.name)?.user ?? null, ceiling)
        if (names.has(input.name)) throw new BrokerError('INVALID_ARGUMENT', `The user "${input.name}" is listed twice`)
        names.add(input.name)
        if (mayNotFit && this.#records.get({ table: 'users', tenant, name: input.name }) === null) added++
        for (const name of input.roles ?? []) {
          if (!roles.has(name) && this.#records.get({ table: 'roles', tenant, name }) === null) {
            const problem = `there is no role "${name}" in tenant "${tenant}"; create it first`
            throw new BrokerError('INVALID_ARGUMENT', `Invalid user "${input.name}": ${problem}`)
          }
          roles.add(name)
        }
      }
    }
    // The store enforces the limit. This check only keeps an import that cannot fit from being applied in part.
    if (added > 0 && this.#records.count('users', tenant) + added > this.#limitOf(tenant))
      throw this.#overLimit(tenant, added)
  }

  #limitOf(tenant: string): number {
    return Math.min(this.#usersMax, countQuotaOf(this.#quotas, tenant, 'usersMax'))
  }

  #overLimit(tenant: string, added: number | string): BrokerError {
    const count = this.#records.count('users', tenant)
    const max = this.#limitOf(tenant)
    const limit = `the limit is ${max} (${max < this.#usersMax ? 'usersMax' : 'api.usersPerTenantMax'})`
    return new BrokerError(
      'QUOTA_EXCEEDED',
      `Cannot add ${added} to the ${count} users of tenant "${tenant}": ${limit}`,
    )
  }

  async #hashed(tenant: string, input: UserInput, checkpoint?: Checkpoint): Promise<UserInput> {
    const { password } = input
    if (password === undefined) return input
    const passwordHash = await this.#hashes.run(tenant, () => hashPassword(password))
    await checkpoint?.()
    return { ...input, passwordHash }
  }

  /** Returns the input without a new hash, or null if its password is not the stored one. */
  async #keepingHash(
    input: UserInput,
    { tenant, passwordHash }: User,
    checkpoint?: Checkpoint,
  ): Promise<UserInput | null> {
    const { password } = input
    if (password === undefined) return input
    const isSame = await this.#hashes.run(tenant, () => isHashOf(passwordHash, password))
    await checkpoint?.()
    return isSame ? { ...input, passwordHash } : null
  }

  /** Must follow the write of the user, because a verifier is stored only for the user's current hash. */
  #addVerifier(tenant: string, { name: user, password, passwordHash }: UserInput): void {
    if (password === undefined) return
    this.#passwords?.passwordSet({ provider: 'builtin', tenant, user }, passwordHash!, password)
  }

  #merge(tenant: string, input: UserInput, stored: User | null, ceiling: Ceiling | undefined): User {
    const {
      name,
      passwordHash = stored?.passwordHash ?? null,
      roles = stored?.roles ?? [],
      disabled = stored?.disabled ?? false,
      clientId = stored?.clientId ?? null,
    } = input
    const createdMs = stored?.createdMs ?? Math.floor(this.#clock.now())
    return { tenant, name, passwordHash, roles, disabled, clientId, createdMs, ...limitedOf(input, stored, ceiling) }
  }

  #find(tenant: string, name: string): { user: User; version: number } | null {
    const record = this.#records.get({ table: 'users', tenant, name })
    return record && { user: decodeUser(record), version: record.version }
  }

  #require(tenant: string, name: string): { user: User; version: number } {
    validateName('user name', name)
    const stored = this.#find(tenant, name)
    if (stored !== null) return stored
    throw new BrokerError('NOT_FOUND', `There is no user "${name}" in tenant "${tenant}"`)
  }

  #infoOf({ passwordHash, ...user }: User, version: number): UserInfo {
    const warnings = [...this.#networkWarnings(user.limits?.networks ?? []), ...userWarnings(user)]
    return withWarnings({ ...user, hasPassword: passwordHash !== null, version }, warnings)
  }
}

function* batchesOf(inputs: readonly UserInput[]): Generator<readonly UserInput[]> {
  const { batchMax } = RECORD_LIMITS
  for (let start = 0; start < inputs.length; start += batchMax) yield inputs.slice(start, start + batchMax)
}

function isSameUser(user: User, stored: User): boolean {
  return Buffer.compare(encodeUser(user).value, encodeUser(stored).value) === 0
}

function limitedOf(input: UserInput, stored: User | null, ceiling: Ceiling | undefined): Limited {
  const { name, limits: given = stored?.limits } = input
  const limits = parseUserLimits(given, (problem) => new BrokerError('INVALID_ARGUMENT', problem))
  return withinCeiling(`user "${name}"`, limits, stored, ceiling)
}

function effectiveLimitsOf(limits: ClientLimits, settings: TenantSettings | undefined): UserLimits {
  const { capped: _, ...effective } = limits
  if (settings === undefined) return effective
  for (const name of CAPPED_LIMITS) if (name in effective) effective[name] = withUserLimits(settings, limits)[name]
  return effective
}

function beingChanged(name: string): BrokerError {
  return new BrokerError('CONFLICT', `The user "${name}" is being changed by other requests: retry`)
}
