import { banEveryone, denyLostPermissions } from '../auth/mend.ts'
import { mendConnectors } from '../connectors/manager/mend.ts'
import type { Damage } from '../kv/engine/damage.ts'
import type { Family } from '../kv/engine/engine.ts'
import type { Mend } from '../kv/mend/mend.ts'
import { type MetadataSources, nameMetadata, restoreMetadata, restoreRevisions } from '../kv/mend/metadata.ts'
import { mendRanges, nameLogRecord, nameRangeRecord, type RangeMendOptions } from '../kv/mend/ranges.ts'
import { reconcileMeta } from '../kv/meta/index.ts'
import { readTotals, SETTINGS, settingBounds, totalsKey } from '../kv/meta/schema.ts'
import type { KeySpaceName } from '../kv/range/coprocessor.ts'
import type { Reconciler } from '../kv/range/reconcile.ts'
import type { RecordTable } from '../kv/records/contract.ts'
import { COMMON_SECTION, TENANT_SECTION } from '../runtime/settings/tenant-records.ts'
import { FEATURES } from './index.ts'
import { STATE_SECTION } from './tenant/state-records.ts'

/** What a node knows without its database. */
export interface MendSources extends MetadataSources, Pick<RangeMendOptions, 'nowMs' | 'running'> {
  emptyTables: readonly RecordTable[]
  emptySections?: readonly string[]
}

const KEY_SPACES = FEATURES.flatMap(({ keySpace }) => keySpace ?? [])
const SECTIONS = FEATURES.flatMap(({ sections = [] }) => sections)
export const RECONCILERS: Partial<Record<KeySpaceName, Reconciler>> = {
  ...Object.fromEntries(KEY_SPACES.map(({ name, reconcile }) => [name, reconcile])),
  cluster: (pass) =>
    reconcileMeta(pass, (setting) => SECTIONS.find(({ name }) => name === setting.section)?.verify?.(setting)),
}
const NAMERS: Partial<Record<Family, (key: Uint8Array) => string>> = {
  raft: nameLogRecord,
  meta: nameRangeRecord,
  cluster: nameMetadata,
  ...Object.fromEntries(KEY_SPACES.map(({ name, nameRecord }) => [name, nameRecord])),
}
const NAME_LENGTH_MAX = 220

/** Stores again what the damage has taken and other sources imply, and then reconciles the records around it. */
export function mendNode(mend: Mend, sources: MendSources): void {
  const afterLostEntry = Object.fromEntries(KEY_SPACES.map((each) => [each.name, each.afterLostEntry]))
  mendRanges(mend, { ...sources, afterLostEntry })
  restoreMetadata(mend, sources)
  denyLostPermissions(mend, sources.emptyTables)
  mendConnectors(mend)
  for (const keySpace of KEY_SPACES) keySpace.restore?.(mend)
  for (const feature of FEATURES) feature.mend?.before(mend)
  // A node that has its settings in memory has restored them all.
  if (sources.remembered.revision === 0) denyLostRestrictions(mend, sources.emptySections ?? [])
  restoreRevisions(mend, sources)
  for (const [name, reconcile] of Object.entries(RECONCILERS)) mend.reconcile(name as KeySpaceName, reconcile)
  for (const feature of FEATURES) feature.mend?.after(mend)
}

/** Names the damaged record, or the ends of the damaged span, by tenant, topic or client id. */
export function nameDamage({ family, key, start, end }: Omit<Damage, 'reason'>): string {
  if (family === null) return 'a file of the database'
  if (key !== undefined) return nameRecord(family, key)
  const from = start?.length ? nameBound(family, start) : 'start'
  return `records of "${family}" between the ${from} and the ${end === undefined ? 'end' : nameBound(family, end)}`
}

/** The bound of a span is often the successor of a key, which is that key with a zero byte. */
function nameBound(family: Family, bound: Uint8Array): string {
  return nameRecord(family, bound.at(-1) === 0 ? bound.subarray(0, -1) : bound)
}

export function nameRecord(family: Family, key: Uint8Array): string {
  try {
    return NAMERS[family]!(key).slice(0, NAME_LENGTH_MAX)
  } catch {
    return `key ${JSON.stringify(Buffer.from(key).toString('utf8', 0, NAME_LENGTH_MAX))}`
  }
}

/** The sections whose settings can restrict clients. Their names begin with the tenant, except in the common one. */
export const RESTRICTING_SECTIONS = [
  TENANT_SECTION,
  COMMON_SECTION,
  STATE_SECTION,
  ...SECTIONS.flatMap(({ name, restricts }) => (restricts ? name : [])),
]
const LOST_RESTRICTIONS = 'Settings or rules were lost to disk damage: set them again, then delete this ban'

/**
 * Bans the clients of a tenant whose settings or rules are lost, because the defaults may allow more. Must run after
 * other settings are restored, and before they are counted again.
 * @param intactSections the sections that are known to have lost nothing
 */
function denyLostRestrictions(mend: Mend, intactSections: readonly string[]): void {
  if (mend.lost('cluster', SETTINGS).length === 0) return
  if (mend.read('cluster', totalsKey, readTotals)?.settings === [...mend.rows('cluster', SETTINGS)].length) return
  for (const section of RESTRICTING_SECTIONS.filter((each) => !intactSections.includes(each))) {
    const bounds = settingBounds(section, '')
    for (const { key } of mend.lost('cluster', bounds)) {
      const name = key && section !== COMMON_SECTION ? Buffer.from(key).toString('utf8', bounds.start.length) : ''
      banEveryone(mend, name.split('/')[0]!, LOST_RESTRICTIONS)
    }
  }
}
