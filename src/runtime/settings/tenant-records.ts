import type { Logger } from '../../base/logging.ts'
import { isMapping } from '../../base/options/mapping.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { MetaObserver, Setting } from '../../kv/meta/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { parseSettings, SETTINGS, type SettingsSource } from '../../tenant/index.ts'
import { ordinaryPrefixes, predatesSessionOwners } from '../migrations/gate-checks.ts'

/**
 * Tenant settings are stored in two sections of the cluster metadata. `TENANT_SECTION` has one record per tenant.
 * `COMMON_SECTION` has a single record with the defaults for all tenants.
 */
export const TENANT_SECTION = 'tenants'
export const COMMON_SECTION = 'tenants-common'
/** The name of the cluster metadata record that holds the default settings for all tenants. */
const COMMON_NAME = 'settings'

export interface RecordName {
  section: string
  name: string
}

/**
 * Returns the name of the cluster metadata record that holds a tenant's settings, or the defaults for all tenants if
 * `tenant` is null.
 */
export function recordOf(tenant: TenantId | null): RecordName {
  return tenant === null ? { section: COMMON_SECTION, name: COMMON_NAME } : { section: TENANT_SECTION, name: tenant }
}

/** Encodes settings as JSON. Returns null if there are none, in which case no record is stored. */
export function encodeSettings(settings: Partial<TenantSettings>): Uint8Array | null {
  return Object.keys(settings).length === 0 ? null : new TextEncoder().encode(JSON.stringify(settings))
}

/**
 * Decodes a stored record of tenant settings. It skips the settings that only a newer version knows, and names them in
 * `unknown`. It also skips invalid values, and describes them in `errors`.
 */
export function decodeSettings(record: Pick<Setting, 'value'> | null): {
  settings: Partial<TenantSettings>
  unknown: string[]
  errors: string[]
} {
  if (record === null) return { settings: {}, unknown: [], errors: [] }
  try {
    const stored: unknown = JSON.parse(new TextDecoder().decode(record.value))
    if (!isMapping(stored)) throw new Error('The settings are not a JSON object')
    const known = Object.entries(stored).filter(([name]) => Object.hasOwn(SETTINGS, name))
    const unknown = Object.keys(stored).filter((name) => !Object.hasOwn(SETTINGS, name))
    return { ...parseSettings(Object.fromEntries(known)), unknown }
  } catch (error) {
    return { settings: {}, unknown: [], errors: [(error as Error).message] }
  }
}

/**
 * Applies stored tenant settings as soon as they reach this node's copy of the cluster metadata, and suspends those
 * whose topic prefix is still an ordinary one. A cluster from before 0.4.0 gets its own default of `sessionOwner`.
 * Returns a function that stops watching.
 */
export function followRecords(
  meta: Pick<MetaObserver, 'watch'>,
  settings: Pick<SettingsSource, 'set' | 'suspend' | 'setDefault'>,
  log: Logger,
): () => void {
  return meta.watch((change, state) => {
    settings.suspend(ordinaryPrefixes(state))
    settings.setDefault('sessionOwner', predatesSessionOwners(state) ? 'client-id' : SETTINGS.sessionOwner.default)
    const name = change.type === 'setting' ? change.setting : change.type === 'setting-removed' ? change : null
    if (name === null || (name.section !== TENANT_SECTION && name.section !== COMMON_SECTION)) return
    const tenant = name.section === COMMON_SECTION ? null : (name.name as TenantId)
    if (change.type !== 'setting') return settings.set(tenant, null)
    const { settings: known, unknown, errors } = decodeSettings(change.setting)
    if (unknown.length + errors.length > 0) {
      log.warn({ tenant, unknown, errors }, 'Ignoring tenant settings that this version does not support')
    }
    settings.set(tenant, known)
  })
}
