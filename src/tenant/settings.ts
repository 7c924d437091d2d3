import type { OptionValues } from '../base/options/option.ts'
import { parseOption } from '../base/options/option-value.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import { COUNT_QUOTA_SETTINGS } from './count-quotas.ts'
import { QUOTA_SETTINGS } from './quota/resources.ts'
import { CLIENT_SETTINGS } from './settings-client.ts'
import { PROTOCOL_SETTINGS } from './settings-protocol.ts'
import type { SettingTable } from './settings-table.ts'
import { TENANT_SETTINGS } from './settings-tenant.ts'

/**
 * All tenant settings, with their defaults, ranges and descriptions. None needs a restart. Values announced in CONNACK
 * (MQTT 5.0 3.2.2.3) apply to a client from its next CONNECT.
 */
export const SETTINGS = {
  ...PROTOCOL_SETTINGS,
  ...CLIENT_SETTINGS,
  ...TENANT_SETTINGS,
  ...QUOTA_SETTINGS,
  ...COUNT_QUOTA_SETTINGS,
} as const

/** The tenant settings, grouped by subject in the same way as in docs/reference/tenant-settings.md. */
export const SETTING_GROUPS = {
  protocol: PROTOCOL_SETTINGS,
  client: CLIENT_SETTINGS,
  tenant: TENANT_SETTINGS,
  quotas: { ...QUOTA_SETTINGS, ...COUNT_QUOTA_SETTINGS },
} as const

/** The settings of one tenant. The object has a stable shape, and is replaced as a whole when a value changes. */
export type TenantSettings = OptionValues<typeof SETTINGS>

const NAMES = Object.keys(SETTINGS) as (keyof TenantSettings)[]

/**
 * Returns the default tenant settings. Their key order is that of {@link SETTINGS}, so that all settings objects have
 * the same V8 shape.
 */
export function defaultSettings(): TenantSettings {
  const entries = NAMES.map((name) => [name, SETTINGS[name].default])
  return Object.fromEntries(entries) as unknown as TenantSettings
}

/**
 * Returns the feature gate that must be open before a value is stored, or null if the previous release can read it.
 * @internal
 */
export function gateOfSetting(name: keyof TenantSettings, value?: unknown): Gate | null {
  const { gate, choiceGates } = (SETTINGS as SettingTable)[name]!
  return choiceGates?.[String(value)] ?? gate ?? null
}

/**
 * Parses overrides of tenant settings, which come from a file, a plugin or the API. Any value may be given as a string
 * with a unit. Invalid values are omitted and reported in `errors`, and undefined values are skipped.
 */
export function parseSettings(overrides: Readonly<Record<string, unknown>>): {
  settings: Partial<TenantSettings>
  errors: string[]
} {
  const errors: string[] = []
  const settings: Record<string, unknown> = {}
  let unknown = 0
  for (const [name, raw] of Object.entries(overrides)) {
    if (raw === undefined) continue
    if (!Object.hasOwn(SETTINGS, name)) {
      // The list of names has 2 KB, so only the first unknown name gets it.
      const advice = unknown++ === 0 ? `: expected one of ${NAMES.join(', ')}` : ''
      errors.push(`Unknown setting ${JSON.stringify(name)}${advice}`)
      continue
    }
    const option = SETTINGS[name as keyof TenantSettings]
    const parsed = parseOption(option, raw)
    if (parsed.ok) settings[name] = parsed.value
    else {
      const cause = parsed.cause === null ? '' : ` (${parsed.cause})`
      errors.push(`Setting "${name}" must be ${parsed.allowed}, not ${JSON.stringify(raw)}${cause}`)
    }
  }
  return { settings: settings as Partial<TenantSettings>, errors }
}

/** True if both settings objects hold the same values. */
export function sameSettings(a: TenantSettings, b: TenantSettings): boolean {
  return NAMES.every((name) => sameSetting(a[name], b[name]))
}

/** Compares two values of a setting. Lists are compared by their items. */
export function sameSetting(a: unknown, b: unknown): boolean {
  if (!Array.isArray(a) || !Array.isArray(b)) return a === b
  return a.length === b.length && a.every((item, i) => item === b[i])
}
