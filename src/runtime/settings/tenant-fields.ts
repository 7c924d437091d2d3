/**
 * Converts between an entry of `tenants` and the fields that the cluster stores for it. A list is stored as JSON.
 *
 * A session's queue limit also applies to groups that have none of their own, and their default is higher. One edit can
 * therefore raise the first and lower the second, so such a limit is stored as two fields that change independently.
 */

import { jsonOrNull } from '../../base/text/json.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { Field, Fields, FileRecord } from '../../kv/files/decide.ts'
import { fileRecord, sectionOf } from '../../kv/files/records.ts'
import type { MetaState } from '../../kv/meta/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { GROUP_FALLBACKS, isStoredSetting, parseSettings, SETTINGS } from '../../tenant/index.ts'
import type { StoredSetting } from '../../tenant/setting-scopes.ts'
import type { StoredOverrides } from '../../tenant/stored-overrides.ts'
import { TENANT_SECTION } from './tenant-records.ts'

/** The kind of file record that has one key for each entry of `tenants`. */
export const TENANTS_KIND = 'tenants'
export const FOR_GROUPS = ' for groups'

/** By a group's limit, the field that it falls back to. */
const FALLBACKS = new Map(Object.entries(GROUP_FALLBACKS).map(([group, session]) => [group, session + FOR_GROUPS]))
const GROUP_LIMITS = new Map(Array.from(FALLBACKS, ([group, field]) => [field, group]))

/** Returns the tenants that have stored settings, from a file or from a command. */
export function tenantsWithSettings(state: MetaState): string[] {
  const sections = [TENANT_SECTION, sectionOf(TENANTS_KIND)]
  return [...new Set(sections.flatMap((section) => [...(state.settings.get(section)?.keys() ?? [])]))]
}

export function toFields(settings: Partial<TenantSettings> = {}): Fields {
  const fields: Record<string, Field> = {}
  for (const name of Object.keys(settings).filter(isStoredSetting).sort()) {
    const value = settings[name]
    if (value === undefined) continue
    fields[name] = typeof value === 'object' ? JSON.stringify(value) : value
    if (GROUP_LIMITS.has(name + FOR_GROUPS)) fields[name + FOR_GROUPS] = fields[name]
  }
  return fields
}

/** Skips the fields and values that only a newer release knows. */
export function toOverrides(fields: Fields): StoredOverrides {
  const read = (suffix: string): Partial<TenantSettings> => {
    const names = Object.keys(fields).flatMap((field) => (field.endsWith(suffix) ? field.replace(suffix, '') : []))
    const entries = names.filter(isStoredSetting).map((name) => [name, decodeField(name, fields[name + suffix])])
    return parseSettings(Object.fromEntries(entries)).settings
  }
  return { settings: read(''), forGroups: read(FOR_GROUPS) }
}

/** Returns the setting that a field decides, or null if this release has none. */
export function settingOf(field: string): StoredSetting | null {
  const name = GROUP_LIMITS.get(field) ?? field
  return isStoredSetting(name) ? name : null
}

/** Returns what a field amounts to in `layers`, of which the first has the highest precedence. */
export function valueIn(layers: readonly Fields[], field: string, defaults: Partial<TenantSettings>): unknown {
  const name = settingOf(field)!
  const find = (wanted = ''): Field => layers.find((layer) => layer[wanted] !== undefined)?.[wanted]
  return decodeField(name, find(field) ?? find(FALLBACKS.get(field))) ?? defaults[name]
}

/** Returns what each recorded file says about a tenant, by node. Every file has the entry `default`. */
export function filesOf(state: MetaState, { files }: FileRecord): Map<string, Fields> {
  const nodes = Object.keys({ ...fileRecord(state, TENANTS_KIND, DEFAULT_TENANT)?.files, ...files })
  return new Map(nodes.map((node) => [node, files[node] ?? {}]))
}

function decodeField(name: StoredSetting, field: Field): unknown {
  if (SETTINGS[name].type !== 'list' || field === undefined) return field
  const list = jsonOrNull(String(field))
  return Array.isArray(list) ? list : undefined
}
