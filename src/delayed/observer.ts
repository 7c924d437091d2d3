import { within } from '../kv/engine/bytes.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../kv/range/coprocessor.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import { DueTenants } from './due-tenants.ts'
import { type TenantUpdate, updateOf } from './store/coprocessor.ts'
import { decodeHead, PART, parseKey, partKey, tenantEnd, tenantStart } from './store/schema.ts'

/** Tracks the usage and the next due time of each tenant that has delayed messages in a replica on this node. */
export class DelayedObserver implements RangeObserver<TenantUpdate> {
  readonly bytes: RangeBytes = {
    bytesIn: (range, tenant) => this.ranges.get(range)?.get(tenant)?.bytes ?? 0,
    tenantsIn: (range) => this.ranges.get(range)?.keys() ?? [],
    onChange: () => {},
  }
  /** The tenants of each range, by range id. */
  readonly ranges = new Map<string, DueTenants>()
  /** Called with a tenant's state whenever its next due time may have changed. */
  onDue: (update: TenantUpdate) => void = () => {}

  opened(range: RangeDescriptor, reader: Reader): void {
    this.ranges.set(range.id, new DueTenants())
    const cursor = reader.cursor()
    try {
      for (let found = cursor.next(); found;) {
        const { tenant } = parseKey(cursor.key)
        this.#note(range, updateOf(tenant, decodeHead(reader.get(partKey(tenant, PART.head)))))
        found = cursor.seek(tenantEnd(tenant))
      }
    } finally {
      cursor.close()
    }
  }

  applied(range: RangeDescriptor, { effects }: Applied<TenantUpdate>): void {
    for (const update of effects) this.#note(range, update)
  }

  split(parent: RangeDescriptor, child: RangeDescriptor, reader: Reader): void {
    const tenants = this.ranges.get(parent.id)
    for (const tenant of tenants?.keys() ?? []) if (!within(tenantStart(tenant), parent)) tenants?.delete(tenant)
    this.opened(child, reader)
  }

  closed(range: RangeDescriptor): void {
    this.ranges.delete(range.id)
  }

  #note(range: RangeDescriptor, update: TenantUpdate): void {
    const tenants = this.ranges.get(range.id)
    this.bytes.onChange(range.id, update.tenant)
    if (update.dueMs === null) return void tenants?.delete(update.tenant)
    tenants?.set(update.tenant, update)
    this.onDue(update)
  }
}
