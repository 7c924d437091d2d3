import { GROUP_FALLBACKS } from './group-limits.ts'
import { deletesData, isStoredSetting, type StoredSetting } from './setting-scopes.ts'
import type { TenantSettings } from './settings.ts'

/** What the cluster has stored from the nodes' files for one entry of `tenants`. */
export interface StoredOverrides {
  settings: Partial<TenantSettings>
  /** The limits of a session's queue, as far as they are in force for groups. */
  forGroups: Partial<TenantSettings>
  /** What the cluster has recorded of each node's file. A list is JSON. */
  files?: readonly Readonly<Record<string, unknown>>[]
}

const FALLBACKS = new Map(Object.entries(GROUP_FALLBACKS) as [StoredSetting, StoredSetting][])

/**
 * Adds the settings of this node's file that the cluster has neither stored nor recorded, so that a failed write never
 * puts a default in their place. One that could delete data still waits, because another node's file may keep more.
 * @param inherited the values of the settings that the entry omits
 */
export function withUnstored(
  stored: StoredOverrides | undefined,
  file: Partial<TenantSettings>,
  inherited: TenantSettings,
): StoredOverrides {
  const [settings, forGroups] = [{ ...stored?.settings }, { ...stored?.forGroups }]
  for (const [name, value] of Object.entries(file)) {
    if (!isStoredSetting(name) || name in settings) continue
    const field = typeof value === 'object' ? JSON.stringify(value) : value
    if (stored?.files?.some((each) => each[name] === field)) continue
    const fallback = FALLBACKS.get(name)
    const inForce = (fallback && stored?.forGroups[fallback]) ?? inherited[name]
    if (!deletesData(name, inForce, value)) Object.assign(settings, { [name]: value })
    for (const [group, session] of FALLBACKS) {
      if (session === name && !deletesData(group, forGroups[name] ?? inherited[group], value))
        Object.assign(forGroups, { [name]: value })
    }
  }
  return { settings, forGroups }
}
