import type { Setting, SettingChange, SettingLimit } from './contract.ts'
import type { SettingTotals } from './schema.ts'

/** The stored settings, as the state machine sees them. */
export interface SettingsView {
  get(section: string, name: string): Setting | null
  list(section: string, prefix: string): Iterable<Setting>
  /** Upper bounds on the number and size of all settings. They spare the scan of a section that is far from its limit. */
  totals?: SettingTotals
  /** Returns the totals of a whole section, or null if they are not stored. */
  sectionTotals?(section: string): SettingTotals | null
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
      countChange(added, view.get(section, change.name)?.value ?? null, change.value)
    }
    const isOver = (stored: typeof added) =>
      (added.settings > 0 && stored.settings + added.settings > countMax) ||
      (added.bytes > 0 && stored.bytes + added.bytes > bytesMax)
    const counted = prefix === '' ? view.sectionTotals?.(section) : null
    if (counted) return isOver(counted)
    if (!isOver(view.totals ?? { settings: Number.POSITIVE_INFINITY, bytes: Number.POSITIVE_INFINITY })) return false
    return isOver(totalsOf(view.list(section, prefix)))
  })
}

export function totalsOf(settings: Iterable<Setting>): SettingTotals {
  const totals = { settings: 0, bytes: 0 }
  for (const { value } of settings) countChange(totals, null, value)
  return totals
}

/** Updates totals for a setting whose value changes. Null stands for no setting. */
export function countChange(totals: SettingTotals, before: Uint8Array | null, after: Uint8Array | null): void {
  totals.settings += Number(after !== null) - Number(before !== null)
  totals.bytes += (after?.length ?? 0) - (before?.length ?? 0)
}
