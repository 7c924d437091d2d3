/**
 * Replaces lost records whose absence would grant access by records that deny it. They are ordinary bans and roles, so
 * an operator can list, change and delete them. A lost user or token needs none: it cannot log in.
 */

import { DEFAULT_TENANT } from '../domain/ids.ts'
import type { Mend } from '../kv/mend/mend.ts'
import { under } from '../kv/range/reconcile.ts'
import type { RecordKey, RecordTable } from '../kv/records/contract.ts'
import {
  countKey,
  decodeRecord,
  decodeRecordKey,
  readNumber,
  recordBounds,
  recordKey,
  recordValue,
} from '../kv/records/schema.ts'
import { encodeBan } from './bans/records.ts'
import { FIRST_USER_MARKER } from './builtin/first-user.ts'
import { DEFAULT_ROLE, decodeUser, encodeRole } from './builtin/records.ts'

const ALL_ADDRESSES = ['0.0.0.0/0', '::/0']
const KNOWN_BAN = 'This ban was damaged on disk: its reason and expiry are lost'
const UNKNOWN_BANS = 'Bans were lost to disk damage: create them again, then delete this one'

/**
 * Must run before the records are counted again.
 * @param emptyTables the tables that are known to have had no records, in case their counts are lost too
 */
export function denyLostPermissions(mend: Mend, emptyTables: readonly RecordTable[]): void {
  const tenantsOf = (table: RecordTable) => (emptyTables.includes(table) ? [] : tenantsWithLoss(mend, table))
  for (const key of lostKeys(mend, 'bans')) restore(mend, key, addressBan(mend, '', ALL_ADDRESSES[0]!, KNOWN_BAN).value)
  for (const tenant of tenantsOf('bans') ?? ['']) banEveryone(mend, tenant, UNKNOWN_BANS)

  const denial = encodeRole({
    tenant: DEFAULT_TENANT,
    name: DEFAULT_ROLE,
    rules: [{ effect: 'deny', action: 'both', topics: ['#'] }],
  }).value
  for (const key of lostKeys(mend, 'roles')) restore(mend, key, denial)
  for (const tenant of tenantsOf('roles') ?? [undefined]) {
    restore(mend, { table: 'roles', tenant: tenant ?? DEFAULT_TENANT, name: DEFAULT_ROLE }, denial)
    for (const { key, value } of mend.rows('cluster', recordBounds('users', tenant))) {
      const user = decodeUser(decodeRecord(decodeRecordKey(key), value))
      for (const name of [DEFAULT_ROLE, ...user.roles])
        restore(mend, { table: 'roles', tenant: user.tenant, name }, denial)
    }
  }

  // Without its marker, a first user that was deleted would be created again.
  if (tenantsOf('markers')?.length !== 0) restore(mend, FIRST_USER_MARKER, Buffer.from('{}'))
}

/** Bans all addresses in a tenant, or in the cluster if `tenant` is empty. */
export function banEveryone(mend: Mend, tenant: string, reason: string): void {
  for (const ban of ALL_ADDRESSES.map((range) => addressBan(mend, tenant, range, reason))) {
    mend.set('cluster', recordKey(ban), recordValue(1, ban.value))
  }
  mend.recheck('cluster', recordBounds('bans'))
}

function addressBan({ nowMs }: Mend, tenant: string, value: string, reason: string): ReturnType<typeof encodeBan> {
  return encodeBan({ tenant: tenant || null, kind: 'address', value, reason, createdMs: nowMs, expiresMs: null })
}

function restore(mend: Mend, key: RecordKey, value: Uint8Array): void {
  mend.restore('cluster', recordKey(key), recordValue(1, value))
}

function lostKeys(mend: Mend, table: RecordTable): RecordKey[] {
  return mend
    .lost('cluster', recordBounds(table))
    .flatMap(({ key }) => (key?.includes(0, 2) ? decodeRecordKey(key) : []))
}

/** Returns the tenants that have fewer records than their count says, or null if the counts may be lost too. */
function tenantsWithLoss(mend: Mend, table: RecordTable): string[] | null {
  if (mend.lost('cluster', recordBounds(table)).length === 0) return []
  const counts = under(countKey(table))
  if (mend.lost('cluster', counts).length > 0) return null
  const tenants: string[] = []
  for (const { key } of mend.rows('cluster', { ...counts, start: countKey(table, '') })) {
    const { tenant } = decodeRecordKey(key)
    const found = [...mend.rows('cluster', recordBounds(table, tenant))].length
    if (found < readNumber(mend.reader('cluster'), key)) tenants.push(tenant)
  }
  return tenants
}
