/**
 * Up to release 0.8.0, a role `default` that was not stored granted full access. An upgrade and a restore store that
 * access as the tenant's role, so that no client loses it.
 *
 *     gate closed ─► gate open, check pending ─► check done
 *     full access    full access, being stored   only what is stored
 *
 * Later releases store the role, if only without rules, before a user who has it. A backup that has such a user but not
 * the role is therefore an older one.
 */
import { DEFAULT_ROLE, decodeRole, decodeUser, encodeRole, rolesOf, type User } from '../../auth/builtin/records.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { isKeptClosed, type MetaObserver, type MetaState } from '../../kv/meta/index.ts'
import type { RecordKey, RecordPosition, RecordReader, RecordTable, StoredRecord } from '../../kv/records/index.ts'
import { isCheckPending } from '../../runtime/migrations/gate-checks.ts'
import { tenantsWithSettings } from '../../runtime/settings/tenant-fields.ts'

export const DEFAULT_ROLE_GATE = 'default-role'
const USERS_PAGE = 500

/** Awaited between the steps of a scan, so that other work can run. */
type Pause = () => Promise<void>
type Scannable = Pick<RecordReader, 'scan'>
type Writable = Pick<RecordStore, 'get' | 'write'>

/** Returns a view of the records in which a missing role `default` has full access until the upgrade has stored it. */
export function withFormerDefault(records: RecordStore, meta: Pick<MetaObserver, 'state' | 'follow'>): RecordStore {
  const isUpgrading = () => isCheckPending(meta.state, DEFAULT_ROLE_GATE) || isKeptClosed(meta.state, DEFAULT_ROLE_GATE)
  const orFormer = (key: RecordKey, record: StoredRecord | null): StoredRecord | null =>
    record === null && key.table === 'roles' && key.name === DEFAULT_ROLE && isUpgrading()
      ? { ...key, value: fullAccess(DEFAULT_TENANT).value, version: 0 }
      : record
  return {
    get loaded() {
      return records.loaded
    },
    get writable() {
      return records.writable
    },
    get: (key) => orFormer(key, records.get(key)),
    getMany: (keys) => records.getMany(keys).map((record, index) => orFormer(keys[index]!, record)),
    scan: (scan) => records.scan(scan),
    count: (table, tenant) => records.count(table, tenant),
    sync: () => records.sync(),
    write: (writes, options) => records.write(writes, options),
    append: (entries, keep) => records.append(entries, keep),
    watch(listener) {
      let wasUpgrading = isUpgrading()
      const unwatch = records.watch(listener)
      const unfollow = meta.follow(() => {
        if (wasUpgrading === isUpgrading()) return
        wasUpgrading = !wasUpgrading
        listener(null)
      })
      return () => {
        unwatch()
        unfollow()
      }
    },
  }
}

export function hasDefaultRole(user: Pick<User, 'roles'>): boolean {
  return rolesOf(user).includes(DEFAULT_ROLE)
}

/** Stores the role without rules, unless the tenant has it. */
export async function storeEmptyDefault(records: Writable, tenant: string): Promise<void> {
  await create(records, encodeRole({ tenant, name: DEFAULT_ROLE, rules: [] }))
}

/** Stores the role with full access. Returns false if the tenant already has it. */
export function storeFormerDefault(records: Writable, tenant: string): Promise<boolean> {
  return create(records, fullAccess(tenant))
}

/**
 * Yields the tenants whose clients may depend on the former full access.
 * @param hasUnstoredUsers whether clients get roles without a stored user. Any tenant that the cluster knows can then have such clients.
 */
export async function* dependentTenants(
  records: Scannable,
  state: MetaState,
  hasUnstoredUsers: boolean,
  pause: Pause,
): AsyncGenerator<string> {
  if (hasUnstoredUsers) {
    yield DEFAULT_TENANT
    yield* tenantsWithSettings(state)
    for (const table of ['users', 'roles', 'usage'] as const) yield* tenantsIn(records, table)
    return
  }
  for (const tenant of tenantsIn(records, 'users'))
    if (await findUser(records, tenant, hasDefaultRole, pause)) yield tenant
}

/** Returns the tenants whose stored role `default` still has the former full access. */
export async function tenantsWithFormerDefault(
  records: Pick<RecordReader, 'get' | 'scan'>,
  pause: Pause,
): Promise<string[]> {
  const tenants: string[] = []
  for (const tenant of tenantsIn(records, 'roles')) {
    const role = records.get({ table: 'roles', tenant, name: DEFAULT_ROLE })
    if (role !== null && decodeRole(role).initial) tenants.push(tenant)
    await pause()
  }
  return tenants
}

/** Returns the first of a tenant's users that matches, or null. */
export async function findUser(
  records: Scannable,
  tenant: string,
  matches: (user: User) => boolean,
  pause: Pause,
): Promise<User | null> {
  let after: RecordPosition | null = null
  do {
    const page = records.scan({ table: 'users', tenant, after, limit: USERS_PAGE })
    const user = page.records.map(decodeUser).find(matches)
    if (user !== undefined) return user
    after = page.next
    await pause()
  } while (after !== null)
  return null
}

function* tenantsIn(records: Scannable, table: RecordTable): Generator<string> {
  for (let tenant: string | undefined = ''; ;) {
    // No tenant name has this character, so the position is behind all of the tenant's records.
    tenant = records.scan({ table, after: { tenant: `${tenant}\x01`, name: '' }, limit: 1 }).records[0]?.tenant
    if (tenant === undefined) return
    yield tenant
  }
}

function fullAccess(tenant: string): ReturnType<typeof encodeRole> {
  return encodeRole({
    tenant,
    name: DEFAULT_ROLE,
    rules: [{ effect: 'allow', action: 'both', topics: ['#'] }],
    initial: true,
  })
}

async function create(records: Writable, role: ReturnType<typeof encodeRole>): Promise<boolean> {
  return records.get(role) === null && (await records.write([{ ...role, expected: 0 }])).conflicts.length === 0
}
