import { SortedMap } from '../base/collections/sorted-map.ts'
import { compareUtf16 } from '../base/collections/top-k.ts'
import type { TenantId } from '../domain/ids.ts'
import type { TenantUpdate } from './store/coprocessor.ts'

const TIME_DIGITS = 20

/** The tenants that have delayed messages in one range. They are also sorted by due time, once for each kind of time. */
export class DueTenants extends Map<TenantId, TenantUpdate> {
  readonly #orders = (['dueMs', 'civilDueMs'] as const).map((field) => ({
    field,
    sorted: new SortedMap<string, TenantUpdate>(compareUtf16),
  }))

  override set(tenant: TenantId, update: TenantUpdate): this {
    this.park(tenant)
    for (const { field, sorted } of this.#orders) {
      if (update[field] != null) sorted.set(keyOf(update[field], tenant), update)
    }
    return super.set(tenant, update)
  }

  override delete(tenant: TenantId): boolean {
    this.park(tenant)
    return super.delete(tenant)
  }

  /** Leaves a tenant out of {@link earliest} until it is set again. */
  park(tenant: TenantId): void {
    const before = this.get(tenant)
    for (const { field, sorted } of this.#orders) {
      if (before?.[field] != null) sorted.delete(keyOf(before[field], tenant))
    }
  }

  /** Returns the tenants that are due, and those that may be next. */
  earliest(isDue: (update: TenantUpdate) => boolean): Map<TenantId, TenantUpdate> {
    const found = new Map<TenantId, TenantUpdate>()
    for (const { sorted } of this.#orders) {
      for (const key of sorted.keysFrom('')) {
        const update = sorted.get(key)!
        found.set(update.tenant, update)
        if (!isDue(update)) break
      }
    }
    return found
  }
}

function keyOf(timeMs: number, tenant: TenantId): string {
  return String(Math.floor(timeMs)).padStart(TIME_DIGITS, '0') + tenant
}
