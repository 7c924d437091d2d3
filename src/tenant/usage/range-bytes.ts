import type { TenantId } from '../../domain/ids.ts'

/** The bytes that each tenant stores in this node's replicas of one key space. Ranges are named by their ids. */
export interface RangeBytes {
  bytesIn(range: string, tenant: TenantId): number
  tenantsIn(range: string): Iterable<TenantId>
  /** Called when a log entry or a scan has changed a tenant's bytes. The consumer assigns it. */
  onChange: (range: string, tenant: TenantId) => void
}
