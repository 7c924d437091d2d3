import type { Setting, SettingChange, SettingLimit } from './contract.ts'

/** The stored settings, as the state machine or a node's copy sees them. */
export interface SettingsView {
  get(section: string, name: string): Setting | null
  list(section: string, prefix: string): Iterable<Setting>
  /** Upper bounds on the number and size of all settings. They spare the scan of a section that is far from its limit. */
  totals?: { settings: number; bytes: number }
}

/**
 * Returns the index of the first limit that the changes would exceed, or -1. Changes that add nothing are always
 * allowed, so that a section above its limit can still be edited and emptied.
 */
export function exceededLimit(
  limits: readonly SettingLimit[],
  changes: readonly SettingChange[],
  view: SettingsView,
): number {
  return limits.findIndex(({ section, prefix, countMax, bytesMax = Number.POSITIVE_INFINITY }) => {
    const added = { settings: 0, bytes: 0 }
    for (const change of changes) {
      if (change.section !== section || !change.name.startsWith(prefix)) continue
      const current = view.get(section, change.name)
      added.settings += Number(change.value !== null) - Number(current !== null)
      added.bytes += (change.value?.length ?? 0) - (current?.value.length ?? 0)
    }
    const isOver = (stored: typeof added) =>
      (added.settings > 0 && stored.settings + added.settings > countMax) ||
      (added.bytes > 0 && stored.bytes + added.bytes > bytesMax)
    if (!isOver(view.totals ?? { settings: Number.POSITIVE_INFINITY, bytes: Number.POSITIVE_INFINITY })) return false
    const stored = { settings: 0, bytes: 0 }
    for (const { value } of view.list(section, prefix)) {
      stored.settings++
      stored.bytes += value.length
    }
    return isOver(stored)
  })
}
