import { TenantWalk } from '../kv/client/tenant-walk.ts'
import type { StepResponse } from '../kv/range/tenant-removal.ts'
import type { TenantId } from '../model/ids.ts'
import type { RetainRanges } from './ranges.ts'
import { lastValueTenant, tenantStart } from './store/schema.ts'

/** Removes a tenant's retained messages and presence states, and then the last values of its rules. */
export function tenantRemoval(ranges: RetainRanges): TenantWalk {
  const step = async (owner: TenantId, position: Uint8Array | null): Promise<Uint8Array | null> => {
    const from = position ?? tenantStart(owner)
    return ((await ranges.mutate(from, { type: 'remove-tenant', from })) as StepResponse).next
  }
  return new TenantWalk(step, (tenant, position) => step(lastValueTenant(tenant), position))
}
