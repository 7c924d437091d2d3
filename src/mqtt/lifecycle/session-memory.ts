import type { TenantQuotaUsage } from '../../tenant/index.ts'

/** Adds up the bytes that each tenant's connections buffer, for its quota. A tenant that buffers nothing is not visited. */
export class SessionMemory {
  #counting = new Map<TenantQuotaUsage, number>()
  #counted = new Map<TenantQuotaUsage, number>()

  add(quota: TenantQuotaUsage, bytes: number): void {
    if (bytes > 0) this.#counting.set(quota, (this.#counting.get(quota) ?? 0) + bytes)
  }

  /** Replaces the totals of the previous sweep with those of the one that has just ended. */
  endSweep(): void {
    for (const quota of this.#counted.keys()) if (!this.#counting.has(quota)) quota.totals.sessionMemoryBytes.setOwn(0)
    for (const [quota, bytes] of this.#counting) quota.totals.sessionMemoryBytes.setOwn(bytes)
    this.#counted = this.#counting
    this.#counting = new Map()
  }
}
