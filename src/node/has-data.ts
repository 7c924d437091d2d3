import { DamageError } from '../kv/engine/damage.ts'
import type { Bounds, Engine, Family } from '../kv/engine/engine.ts'
import { settingBounds } from '../kv/meta/schema.ts'
import { engineReader } from '../kv/range/boundary.ts'
import { countKey, readNumber } from '../kv/records/schema.ts'
import { SERVICES } from '../services/index.ts'

/**
 * The tables whose records count as user data, because an operator created them. Audit entries and internal markers do
 * not count.
 */
const TABLES = ['users', 'roles', 'tokens', 'bans'] as const

/**
 * Whether this node stores any user data: a user, role, API token or ban, or data of a service. A node that has some
 * must not be wiped to join another cluster.
 */
export function hasStoredData(engine: Engine): boolean {
  try {
    return findsData(engine)
  } catch (error) {
    if (error instanceof DamageError) return true
    throw error
  }
}

function findsData(engine: Engine): boolean {
  const meta = engineReader(engine, 'cluster')
  if (TABLES.some((table) => readNumber(meta, countKey(table)) > 0)) return true
  return SERVICES.some(
    ({ keySpace, sections = [] }) =>
      (keySpace !== undefined && hasKey(engine, keySpace.name, { start: keySpace.userDataStart })) ||
      sections.some(({ name, isDerived }) => !isDerived && hasKey(engine, 'cluster', settingBounds(name, ''))),
  )
}

function hasKey(engine: Engine, family: Family, bounds: Bounds): boolean {
  const cursor = engine.cursor(family, bounds)
  try {
    return cursor.next()
  } finally {
    cursor.close()
  }
}
