import { FIRST_USER_MARKER } from '../auth/builtin/first-user.ts'
import { BrokerError } from '../base/errors.ts'
import { CONNECTORS_SECTION, decodeRecord } from '../connectors/manager/records.ts'
import { isDeclared } from '../kv/catalog/kind.ts'
import { DamageError } from '../kv/engine/damage.ts'
import type { Bounds, Engine, Family } from '../kv/engine/engine.ts'
import { readRecord, settingBounds, settingKey } from '../kv/meta/schema.ts'
import { engineReader } from '../kv/range/boundary.ts'
import { ACCESS_TABLES } from '../kv/records/index.ts'
import { decodeRecordKey, readNumber, recordBounds, recordKey } from '../kv/records/schema.ts'
import { COMMON_SECTION, TENANT_SECTION } from '../runtime/settings/tenant-records.ts'
import type { StoredKeySpace, StoredSection } from './descriptor.ts'
import { FEATURES } from './index.ts'
import { STATE_SECTION } from './tenant/state-records.ts'
import { TRAFFIC_SECTION } from './traffic/records.ts'
import { DECLARED_ROLES_SECTION, keyOfRole } from './users/configured-roles.ts'

/** The sections with user data that belong to no descriptor. */
const SECTIONS: readonly StoredSection[] = [
  { name: CONNECTORS_SECTION, isConfigured: (value) => isDeclared(decodeRecord(value)) },
  { name: TENANT_SECTION },
  { name: STATE_SECTION },
  { name: COMMON_SECTION },
  { name: TRAFFIC_SECTION },
]

/** Maximum records that one scan reads. More than these count as user data. */
const SCANNED_MAX = 10_000

/**
 * Whether this node stores anything that its configuration would not create again. Such a node must not be wiped to join
 * another cluster. Unreadable records count.
 */
export function hasStoredData(engine: Engine): boolean {
  try {
    return (
      hasRecords(engine) ||
      [...SECTIONS, ...FEATURES.flatMap(({ sections = [] }) => sections)].some((each) => hasSettings(engine, each)) ||
      FEATURES.some(({ keySpace }) => keySpace !== undefined && hasAny(engine, keySpace.name, {}, keySpace.isUserData))
    )
  } catch (error) {
    if (error instanceof DamageError || error instanceof BrokerError) return true
    throw error
  }
}

/** Whether the cluster has created its first user, which it does only with `auth: builtin`. An unreadable marker does not count. */
export function hasFirstUser(engine: Engine): boolean {
  try {
    return Boolean(readNumber(engineReader(engine, 'cluster'), recordKey(FIRST_USER_MARKER)))
  } catch (error) {
    if (error instanceof DamageError || error instanceof BrokerError) return false
    throw error
  }
}

function hasRecords(engine: Engine): boolean {
  const meta = engineReader(engine, 'cluster')
  // The first user and its roles have the version of the marker until they are changed.
  const configured = readNumber(meta, recordKey(FIRST_USER_MARKER))
  const isInFile = (key: Uint8Array) =>
    meta.get(settingKey(DECLARED_ROLES_SECTION, keyOfRole(decodeRecordKey(key)))) !== undefined
  return ACCESS_TABLES.some(([table]) =>
    hasAny(
      engine,
      'cluster',
      recordBounds(table),
      (key) => readNumber(meta, key) !== configured && !(table === 'roles' && isInFile(key)),
    ),
  )
}

function hasSettings(engine: Engine, { name, isConfigured }: StoredSection): boolean {
  return hasAny(engine, 'cluster', settingBounds(name, ''), (key, value) => {
    const record = readRecord(key, value)
    return record.type !== 'setting' || !isConfigured?.(record.setting.value)
  })
}

function hasAny(engine: Engine, family: Family, bounds: Bounds, isUserData: StoredKeySpace['isUserData']): boolean {
  const cursor = engine.cursor(family, bounds)
  try {
    for (let scanned = 0; cursor.next(); scanned++)
      if (scanned === SCANNED_MAX || (isUserData?.(cursor.key, cursor.value) ?? true)) return true
    return false
  } finally {
    cursor.close()
  }
}
