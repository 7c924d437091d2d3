import { firstKeys, type SortedMap } from '../../base/collections/sorted-map.ts'

/** What the tenants store in one range. Tenants that store nothing are omitted. */
export interface RangeUsage<Usage> {
  total: Usage
  tenants: SortedMap<string, Usage>
}

/** Sums what the tenants store in some ranges. Only `entries` visits all tenants. */
export class UsageView<Usage extends Record<keyof Usage, number>> {
  readonly #ranges: readonly RangeUsage<Usage>[]

  constructor(ranges: readonly RangeUsage<Usage>[]) {
    this.#ranges = ranges
  }

  /** Returns one counter of a tenant, or of all tenants if `tenant` is null. */
  count(tenant: string | null, name: keyof Usage): number {
    let sum = 0
    for (const { total, tenants } of this.#ranges) sum += (tenant === null ? total : tenants.get(tenant))?.[name] ?? 0
    return sum
  }

  /** Visits every tenant, once for each range in which it stores something. */
  *entries(): Iterable<[string, Usage]> {
    for (const { tenants } of this.#ranges) yield* tenants
  }

  has(tenant: string): boolean {
    return this.#ranges.some(({ tenants }) => tenants.has(tenant))
  }

  /** Returns a sorted page of the tenants that store something. */
  tenantsAfter(after: string, limit: number): string[] {
    const pages = this.#ranges.map(({ tenants }) => tenants.keysAfter(after, limit))
    return firstKeys(pages, limit)
  }
}
