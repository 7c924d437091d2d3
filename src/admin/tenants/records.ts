import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetaObserver, Setting } from '../../kv/meta/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { parseSettings, type SettingsSource } from '../../tenant/index.ts'

/** Sections of the settings in the `meta` range: one record a tenant, and one for all. */
export const TENANT_SECTION = 'tenants'
export const COMMON_SECTION = 'tenants-common'
/** The only name in the section for all. */
const COMMON_NAME = 'settings'

export interface RecordName {
  section: string
  name: string
}

/** @param tenant null: all tenants */
export function recordOf(tenant: TenantId | null): RecordName {
  return tenant === null ? { section: COMMON_SECTION, name: COMMON_NAME } : { section: TENANT_SECTION, name: tenant }
}

/** As JSON; null: nothing is set, and there is no record. */
export function encodeSettings(settings: Partial<TenantSettings>): Uint8Array | null {
  return Object.keys(settings).length === 0 ? null : new TextEncoder().encode(JSON.stringify(settings))
}

/** What this version knows of it: a newer one may have written more. */
export function decodeSettings(record: Pick<Setting, 'value'> | null): {
  settings: Partial<TenantSettings>
  errors: string[]
} {
  if (record === null) return { settings: {}, errors: [] }
  try {
    return parseSettings(JSON.parse(new TextDecoder().decode(record.value)) as Record<string, unknown>)
  } catch (error) {
    return { settings: {}, errors: [(error as Error).message] }
  }
}

/** Settings that operators have set are in force here as soon as this node's replica has them. The returned function ends it. */
export function followRecords(
  meta: Pick<MetaObserver, 'watch'>,
  settings: Pick<SettingsSource, 'set'>,
  log: Logger,
): () => void {
  return meta.watch((change) => {
    const name = change.type === 'setting' ? change.setting : change.type === 'setting-removed' ? change : null
    if (name === null || (name.section !== TENANT_SECTION && name.section !== COMMON_SECTION)) return
    const tenant = name.section === COMMON_SECTION ? null : (name.name as TenantId)
    if (change.type !== 'setting') return settings.set(tenant, null)
    const { settings: known, errors } = decodeSettings(change.setting)
    if (errors.length > 0) log.warn({ tenant, errors }, 'Settings that this version does not know are left out')
    settings.set(tenant, known)
  })
}
