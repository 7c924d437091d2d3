import { COMMON_SECTION, TENANT_SECTION } from '../../admin/tenants/records.ts'
import { banEveryone } from '../../auth/mend.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { readTotals, SETTINGS, settingBounds, totalsKey } from '../../kv/meta/schema.ts'
import { SERVICES } from '../../services/index.ts'

/** The sections whose settings can restrict clients. Their names begin with the tenant, except in the common one. */
export const RESTRICTING_SECTIONS = [
  TENANT_SECTION,
  COMMON_SECTION,
  ...SERVICES.flatMap(({ sections = [] }) => sections.flatMap(({ name, restricts }) => (restricts ? name : []))),
]
const REASON = 'Settings or rules were lost to disk damage: set them again, then delete this ban'

/**
 * Bans the clients of a tenant whose settings or rules are lost, because the defaults may allow more. Must run after
 * other settings are restored, and before they are counted again.
 * @param intactSections the sections that are known to have lost nothing
 */
export function denyLostRestrictions(mend: Mend, intactSections: readonly string[]): void {
  if (mend.lost('cluster', SETTINGS).length === 0) return
  if (mend.read('cluster', totalsKey, readTotals)?.settings === [...mend.rows('cluster', SETTINGS)].length) return
  for (const section of RESTRICTING_SECTIONS.filter((each) => !intactSections.includes(each))) {
    const bounds = settingBounds(section, '')
    for (const { key } of mend.lost('cluster', bounds)) {
      const name = key && section !== COMMON_SECTION ? Buffer.from(key).toString('utf8', bounds.start.length) : ''
      banEveryone(mend, name.split('/')[0]!, REASON)
    }
  }
}
