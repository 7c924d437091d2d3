import type { MemoryAccount } from './account.ts'
import type { MemoryBudget, TenantMemory } from './budget.ts'

/** Connections that hold less than this are not closed, because that would free too little. */
const SHED_BYTES_MIN = 16_384
/** Connections are closed until this part of the budget is in use, so that the next message does not exceed it again. */
const LOAD_AFTER = 0.8

export interface Holder {
  readonly memory: Pick<MemoryAccount, 'tenant'>
  readonly heldBytes: number
  /** Closes the connection, and drops the publishes that it has not routed. */
  shed(): void
}

/**
 * Closes connections while the budget is exceeded: the largest of the tenant that holds most, again and again. Returns
 * their number.
 */
export function shedLoad(budget: Pick<MemoryBudget, 'bytes' | 'load'>, holders: Iterable<Holder>): number {
  const heavy = [...holders].filter(({ heldBytes }) => heldBytes >= SHED_BYTES_MIN)
  const byTenant = new Map(heavy.map(({ memory }): [TenantMemory, Holder[]] => [memory.tenant, []]))
  for (const holder of heavy.sort((a, b) => a.heldBytes - b.heldBytes)) byTenant.get(holder.memory.tenant)!.push(holder)
  // A closed connection releases its writes in flight only when they end.
  const ending = new Map<TenantMemory, number>()
  const remaining = (tenant: TenantMemory): number => tenant.bytes - (ending.get(tenant) ?? 0)
  let endingBytes = 0
  let count = 0
  while (byTenant.size > 0 && budget.load * (1 - endingBytes / budget.bytes) > LOAD_AFTER) {
    const [tenant, candidates] = [...byTenant].reduce((a, b) => (remaining(b[0]) > remaining(a[0]) ? b : a))
    const largest = candidates.pop()!
    if (candidates.length === 0) byTenant.delete(tenant)
    largest.shed()
    count++
    ending.set(tenant, (ending.get(tenant) ?? 0) + largest.heldBytes)
    endingBytes += largest.heldBytes
  }
  return count
}
