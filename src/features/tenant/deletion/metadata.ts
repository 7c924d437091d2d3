/** Counts and removes what a tenant has in the meta range. The caller first waits for this node's copy to be current. */

import type { TenantId } from '../../../domain/ids.ts'
import type { CatalogEntry, CatalogKind } from '../../../kv/catalog/kind.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { fileRecord } from '../../../kv/files/records.ts'
import { META_LIMITS, type Setting, type SettingChange } from '../../../kv/meta/index.ts'
import { ACCESS_TABLES, RECORD_LIMITS, RECORD_TABLES } from '../../../kv/records/index.ts'
import { TENANTS_KIND } from '../../../runtime/settings/tenant-fields.ts'
import { decodeSettings, TENANT_SECTION } from '../../../runtime/settings/tenant-records.ts'
import { DONE_SECTION, TENANT_DONE } from '../../backup/restore/state.ts'
import type { TenantData } from './tenant-data.ts'

/** A tenant's usage outlives it. */
const TABLES = RECORD_TABLES.filter((table) => table !== 'usage')
/** This many keys of the greatest length fit in one batch. */
const RECORDS_PER_STEP = Math.floor(
  RECORD_LIMITS.batchBytesMax / (RECORD_LIMITS.tenantBytesMax + RECORD_LIMITS.nameBytesMax),
)

function settingsIn({ state }: MetaSettings, section: string, tenant: string): Setting[] {
  return [...state.settingsFrom(section, `${tenant}/`)]
}

function removalOf({ section, name, version }: Setting): SettingChange {
  return { section, name, value: null, expected: version }
}

/** The tenant's records. Its audit entries are copies of those in the operator's log, which stay. */
export function recordData(records: RecordStore): TenantData {
  return {
    count: async (tenant) => Object.fromEntries(ACCESS_TABLES.map(([table]) => [table, records.count(table, tenant)])),
    async remove(tenant) {
      const found = TABLES.flatMap((table) => records.scan({ table, tenant, limit: RECORDS_PER_STEP }).records)
      if (found.length === 0) return true
      const writes = found
        .slice(0, RECORDS_PER_STEP)
        .map((record) => ({ ...record, value: null, expected: record.version }))
      await records.write(writes, { onConflict: 'skip' })
      return false
    },
  }
}

/**
 * The settings that were made through the API, and the marker of a restore.
 * @param configuredHere names the settings in this node's file, of which the cluster stores only some
 */
export function settingsData(meta: MetaSettings, configuredHere: (tenant: TenantId) => string[]): TenantData {
  const settingsOf = (tenant: string): Setting | null => meta.state.setting(TENANT_SECTION, tenant)
  return {
    count: async (tenant) => ({ settings: Object.keys(decodeSettings(settingsOf(tenant)).settings).length }),
    configured(tenant) {
      const fields = Object.keys(
        Object.assign({}, ...Object.values(fileRecord(meta.state, TENANTS_KIND, tenant)?.files ?? {})),
      )
      const names = [...new Set([...fields, ...configuredHere(tenant)])]
      return names.length === 0 ? [] : [`the settings ${names.sort().join(', ')}`]
    },
    remove: (tenant) =>
      removeSettings(
        meta,
        [settingsOf(tenant) ?? [], meta.state.setting(DONE_SECTION, TENANT_DONE + tenant) ?? []].flat(),
      ),
  }
}

/**
 * The settings of a section that are named `TENANT/NAME`.
 * @param kind what they are counted as, if at all
 */
export function sectionData(meta: MetaSettings, section: string, kind?: string): TenantData {
  return {
    count: async (tenant) => (kind === undefined ? {} : { [kind]: settingsIn(meta, section, tenant).length }),
    remove: (tenant) => removeSettings(meta, settingsIn(meta, section, tenant)),
  }
}

/** Exchanges the tenant's definitions for tombstones, and waits until the finishers of their catalogs have purged them. */
export function definitionData(meta: MetaSettings, kinds: readonly CatalogKind<CatalogEntry>[]): TenantData {
  const hasTombstones = (tenant: string): boolean =>
    kinds.some((kind) =>
      [...(meta.state.settings.get(kind.tombstones)?.values() ?? [])].some((each) => ownerOf(kind, each) === tenant),
    )
  const owners = new WeakMap<Setting, string | undefined>()
  const ownerOf = (kind: CatalogKind<CatalogEntry>, tombstone: Setting): string | undefined => {
    if (!owners.has(tombstone)) owners.set(tombstone, kind.decode(tombstone.value)?.tenant)
    return owners.get(tombstone)
  }
  return {
    count: async (tenant) =>
      Object.fromEntries(kinds.map(({ noun, section }) => [`${noun}s`, settingsIn(meta, section, tenant).length])),
    configured: (tenant) =>
      kinds.flatMap((kind) =>
        settingsIn(meta, kind.section, tenant).flatMap(({ value }) => {
          const record = kind.decode(value)
          return record?.declaredBy.some((node) => !meta.state.gone.has(node))
            ? `the ${kind.noun} "${record.name}"`
            : []
        }),
      ),
    async remove(tenant) {
      for (const kind of kinds) {
        const [setting] = meta.state.settingsFrom(kind.section, `${tenant}/`)
        if (setting === undefined) continue
        await meta.write(kind.noun, [removalOf(setting), ...tombstoneFor(kind, setting)])
        return false
      }
      await meta.until(() => !hasTombstones(tenant))
      return !hasTombstones(tenant)
    },
  }
}

/** An unreadable definition gets no tombstone. Its data goes with the tenant's other keys. */
function tombstoneFor(kind: CatalogKind<CatalogEntry>, { value }: Setting): SettingChange[] {
  const record = kind.decode(value)
  if (record === null) return []
  return [
    {
      section: kind.tombstones,
      name: record.id,
      value: kind.encode(kind.tombstoneOf?.(record) ?? record),
      expected: null,
    },
  ]
}

/** Removes as many of the settings as one command may. Returns true if there are none. */
export async function removeSettings(meta: MetaSettings, settings: readonly Setting[]): Promise<boolean> {
  if (settings.length > 0) await meta.write('setting', settings.slice(0, META_LIMITS.changesMax).map(removalOf))
  return settings.length === 0
}
