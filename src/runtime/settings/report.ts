/** Selects the settings that a node reports to its peers: those that the option schema marks with `equalOn`. */
import { providerNames } from '../../auth/provider-names.ts'
import { isKeyword, type OptionSpec, type OptionTable } from '../../base/options/option.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { LoadedConfig } from '../../config/loaded-config.ts'
import { type Config, SCHEMA } from '../../config/schema.ts'
import { defaultSettings, SETTINGS } from '../../tenant/settings.ts'

/** Null stands for a value that is withheld, and so is not compared. */
export type ReportedValue = boolean | number | string | readonly string[] | null
export type ReportedValues = Readonly<Record<string, ReportedValue>>

export interface SettingsReport {
  /** By dotted key, without `tenants`. A key is absent if the node's roles do not use it, or its release lacks it. */
  values: ReportedValues
  /** The defaults of the tenant settings that the node uses. */
  defaults: ReportedValues
  /** The tenant settings that its configuration sets. */
  tenants: Readonly<Record<string, ReportedValues>>
  /** Set if the report was too large, and has only the tenant `default`: a hash of all tenants' settings. */
  tenantsDigest?: string
}

/** The key that lists the auth providers of all listeners, because nodes may name their listeners differently. */
export const ANY_LISTENER_AUTH = 'mqtt.listeners.*.auth'

const PROVIDER_SECTIONS = { authJwt: 'jwt', authHttp: 'http', authPostgres: 'postgres' }

type Values = Readonly<Record<string, unknown>>
type Entry = [key: string, value: ReportedValue]

export function reportOf({ config, hidden }: Pick<LoadedConfig, 'config' | 'hidden'>): SettingsReport {
  function* select(table: OptionTable, values: Values, prefix: string, inherited: readonly string[]): Generator<Entry> {
    for (const name of Object.keys(values).sort()) {
      const [spec, value, key] = [table[name], values[name], prefix + name]
      if (spec === undefined || value === undefined) continue
      const roles = spec.equalOn ?? inherited
      if (spec.type === 'group') yield* select(spec.options, value as Values, `${key}.`, roles)
      else if (spec.type === 'map') {
        for (const [entry, options] of Object.entries(value as Record<string, Values>))
          yield* select(spec.entries, options, `${key}.${entry}.`, roles)
      } else if (roles.some((role) => config.node.roles.includes(role))) {
        yield [key, reportedValue(spec, value, hidden.has(key))]
      }
    }
  }
  const tenantValues = (settings: Values, prefix: string): ReportedValues => {
    const entries = select(SETTINGS, settings, prefix, SCHEMA.tenants.equalOn)
    return Object.fromEntries(Array.from(entries, ([key, value]) => [key.slice(prefix.length), value]))
  }
  const values = [...select(SCHEMA, inEffect(config), '', [])].filter(([, value]) => value !== null)
  const providers = values.filter(([key]) => isListenerAuth(key)).map(([, auth]) => String(auth))
  if (providers.length > 0) values.push([ANY_LISTENER_AUTH, [...new Set(providers)].sort()])
  const tenants = Object.keys(config.tenants)
    .sort()
    .map((tenant) => [tenant, tenantValues(config.tenants[tenant]!, `tenants.${tenant}.`)])
  return {
    values: Object.fromEntries(values),
    defaults: tenantValues(defaultSettings(), ''),
    tenants: Object.fromEntries(tenants),
  }
}

export function isListenerAuth(key: string): boolean {
  return key !== ANY_LISTENER_AUTH && /^mqtt\.listeners\..+\.auth$/.test(key)
}

/** Gives each enabled listener its effective authentication, and omits the tenants and the sections without effect. */
function inEffect(config: Config): Values {
  const { api, mqtt, plugins } = config
  const oidc = api.oidc.issuer === null ? { issuer: null } : api.oidc
  const listeners = Object.entries(mqtt.listeners).flatMap(([name, listener]) => {
    const auth = listener.auth ?? plugins.auth
    const files = listener.authFile.path === null ? plugins.authFile : listener.authFile
    return listener.enabled
      ? [[name, { ...listener, auth, authFile: providerNames(auth).includes('file') ? files : undefined }]]
      : []
  })
  const used: Record<string, unknown> = { ...plugins }
  for (const [section, provider] of Object.entries(PROVIDER_SECTIONS))
    if (!usesAuth(config, provider)) used[section] = undefined
  return {
    ...config,
    api: { ...api, oidc },
    mqtt: { ...mqtt, listeners: Object.fromEntries(listeners) },
    plugins: used,
    tenants: {},
  }
}

/**
 * Withholds whatever could be a secret or is local to a machine, however the option is marked. Of a path, a URL or other
 * free text, peers learn only whether it is set.
 */
function reportedValue(spec: OptionSpec, value: unknown, isFromSecretFile: boolean): ReportedValue {
  switch (spec.type) {
    case 'boolean':
    case 'integer':
    case 'choice':
      return (value as ReportedValue) ?? 'not set'
    case 'list':
      return spec.secret || spec.path || isFromSecretFile ? null : (value as string[]).toSorted()
    case 'string':
      if (value === null) return 'not set'
      return spec.keywords === undefined ? 'set' : isKeyword(spec, value as string) ? (value as string) : 'a module'
    default:
      return null
  }
}
