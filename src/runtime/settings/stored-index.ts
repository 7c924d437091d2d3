import { SortedMap } from '../../base/collections/sorted-map.ts'
import { compareUtf16 } from '../../base/collections/top-k.ts'
import type { Fields } from '../../kv/files/decide.ts'
import { fileRecord, sectionOf, valuesOfRecord } from '../../kv/files/records.ts'
import type { MetaObserver, MetaState } from '../../kv/meta/index.ts'
import { FOR_GROUPS, settingOf, TENANTS_KIND } from './tenant-fields.ts'

/**
 * Indexes what the cluster has stored from `tenants` in the nodes' files, so that `flockmq status` reads few records. It
 * groups the tenants by all that decides their place in that list: whether a change waits, whether the files differ, and
 * which files have the tenant. The first values of the list then belong to the first tenants of these groups.
 */
export class StoredTenantIndex {
  /** The number of listed values of all tenants. */
  count = 0
  /** Each group has the number of listed values by tenant. */
  readonly #groups = new Map<string, SortedMap<string, number>>()

  constructor(meta: Pick<MetaObserver, 'watch'>) {
    const own = sectionOf(TENANTS_KIND)
    meta.watch((change, state) => {
      if (change.type !== 'setting' && change.type !== 'setting-removed') return
      const { section, name } = change.type === 'setting' ? change.setting : change
      if (section === own) this.#update(name, state)
    })
  }

  /** Returns the first `limit` tenants of each group, sorted. */
  first(limit: number): string[] {
    return [...this.#groups.values()].flatMap((group) => group.keysAfter('', limit)).sort()
  }

  #update(tenant: string, state: MetaState): void {
    for (const [key, group] of this.#groups) {
      this.count -= group.get(tenant) ?? 0
      if (group.delete(tenant) && group.size === 0) this.#groups.delete(key)
    }
    const record = fileRecord(state, TENANTS_KIND, tenant)
    const values = valuesOfRecord(TENANTS_KIND, tenant, record).filter(({ field }) => isListed(field, record!.value!))
    if (values.length === 0) return
    const waits = values.some(({ waiting }) => waiting !== null)
    const differs = values.some(({ differing }) => differing.length > 0)
    const key = [waits, differs, ...Object.keys(record!.files).sort()].join()
    const group = this.#groups.get(key) ?? new SortedMap<string, number>(compareUtf16)
    this.#groups.set(key, group.set(tenant, values.length))
    this.count += values.length
  }
}

/** A limit is listed for groups only while it differs from that of sessions. */
export function isListed(field: string, value: Fields): boolean {
  const name = settingOf(field)
  if (name === null) return false
  return name === field || !(name in value || value[field] === value[field.replace(FOR_GROUPS, '')])
}
