import { setBounded } from '../base/collections/bounded-map.ts'
import type { TenantId } from '../domain/ids.ts'
import { compareBytes } from '../kv/engine/bytes.ts'
import type { RetainLimits } from './contract.ts'
import type { RetainRanges } from './ranges.ts'
import { afterSubtree, tenantStart } from './store/schema.ts'
import type { Usage } from './store/usage-index.ts'

/**
 * To enforce a tenant's retained message quota, this node caches how much the tenant stores in each range. It refreshes
 * those totals after this many writes.
 */
const REFRESH_EVERY = 256
const TENANTS_MAX = 1_024
/** Maximum number of ranges that are queried for one tenant's retained message usage. */
const RANGES_MAX = 1_024

interface RangeUsage extends Usage {
  /**
   * The version of the range's key boundaries at the time these retained message totals were read. A different version
   * later means that the range has split or merged, so that the totals are stale.
   */
  version: number
}

interface TenantUsage {
  /** The tenant's retained message usage in each range, by range id. */
  usages: Map<string, RangeUsage>
  messages: number
  refreshing: Promise<void> | null
}

/**
 * Enforces a tenant's retained message quota when its messages are spread over several ranges. Each range may use the
 * limit minus what the tenant stores in the others.
 *
 * The totals of the other ranges are refreshed only periodically, so concurrent writers can exceed the quota between
 * two refreshes.
 */
export class RetainQuota {
  readonly #ranges: RetainRanges
  readonly #known = new Map<TenantId, TenantUsage>()

  constructor(ranges: RetainRanges) {
    this.#ranges = ranges
  }

  /**
   * Returns the tenant's retained message limits, minus what the tenant stores outside the range that contains `key`.
   * Returns a promise only if that usage must be queried first.
   */
  limitsFor(tenant: TenantId, key: Uint8Array, limits: RetainLimits): RetainLimits | Promise<RetainLimits> {
    if (limits.topicsMax === Infinity && limits.bytesMax === Infinity) return limits
    const start = tenantStart(tenant)
    const { end } = this.#ranges.locate(start)
    if (end === undefined || compareBytes(end, afterSubtree(start)) >= 0) return limits
    const known = this.#of(tenant)
    if (known.refreshing === null) this.#checkRange(key, known)
    if (known.refreshing === null && known.messages++ % REFRESH_EVERY === 0) {
      known.refreshing = this.#refresh(tenant, known).finally(() => {
        known.refreshing = null
      })
    }
    if (known.refreshing === null || known.messages > 1) return this.#remaining(key, known, limits)
    return known.refreshing.then(() => this.#remaining(key, known, limits))
  }

  /** Queries how much retained message storage the tenant uses in each range, keyed by range id. */
  async usages(tenant: TenantId): Promise<Map<string, RangeUsage>> {
    const usages = new Map<string, RangeUsage>()
    const start = tenantStart(tenant)
    const tenantEnd = afterSubtree(start)
    let from: Uint8Array | undefined = start
    for (let i = 0; i < RANGES_MAX && from !== undefined && compareBytes(from, tenantEnd) < 0; i++) {
      const { id, end, epoch } = this.#ranges.locate(from)
      const answer = await this.#ranges.query(from, { type: 'usage', tenant })
      if (answer.type === 'usage')
        usages.set(id, { topics: answer.usage.topics, bytes: answer.usage.bytes, version: epoch.version })
      from = end
    }
    return usages
  }

  forget(tenant: TenantId): void {
    this.#known.delete(tenant)
  }

  /** Caches the number and size of a tenant's retained messages in the range that contains `key`. */
  note(tenant: TenantId, key: Uint8Array, usage: Usage): void {
    const known = this.#known.get(tenant)
    if (known === undefined) return
    const { id } = this.#ranges.locate(key)
    known.usages.set(id, { topics: usage.topics, bytes: usage.bytes, version: known.usages.get(id)?.version ?? 0 })
  }

  /**
   * Marks a tenant's cached retained message totals as stale if the range that contains `key` has split or merged.
   * Either moves messages between ranges.
   */
  #checkRange(key: Uint8Array, known: TenantUsage): void {
    const { id, epoch } = this.#ranges.locate(key)
    const { version, topics, bytes } = known.usages.get(id) ?? { version: 0, topics: 0, bytes: 0 }
    if (version === epoch.version) return
    known.usages.set(id, { topics, bytes, version: epoch.version })
    known.messages = 0
  }

  #remaining(key: Uint8Array, { usages }: TenantUsage, { topicsMax, bytesMax }: RetainLimits): RetainLimits {
    const own = this.#ranges.locate(key).id
    for (const [range, { topics, bytes }] of usages) {
      if (range === own) continue
      topicsMax = Math.max(0, topicsMax - topics)
      bytesMax = Math.max(0, bytesMax - bytes)
    }
    return { topicsMax, bytesMax }
  }

  #of(tenant: TenantId): TenantUsage {
    let known = this.#known.get(tenant)
    if (known === undefined) {
      known = { usages: new Map(), messages: 0, refreshing: null }
      setBounded(this.#known, tenant, known, TENANTS_MAX)
    }
    return known
  }

  /** Queries the tenant's retained message usage again. Never rejects: on failure, the previous values stay in use. */
  async #refresh(tenant: TenantId, known: TenantUsage): Promise<void> {
    try {
      known.usages = await this.usages(tenant)
    } catch {
      // If the query for the tenant's retained message usage fails, as it does while ranges are moving or unavailable,
      // keep the previous values. Meanwhile each range still enforces the quota on the messages that it stores.
    }
  }
}
