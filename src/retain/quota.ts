import type { TenantId } from '../base/ids.ts'
import { compareBytes } from '../kv/engine/bytes.ts'
import type { RetainRanges } from './client.ts'
import type { RetainLimits } from './contract.ts'
import { afterSubtree, tenantStart } from './store/schema.ts'
import type { Usage } from './store/usage-index.ts'

/** After this many messages of a tenant the other ranges are asked again. */
const ASK_EVERY = 256
const TENANTS_MAX = 1_024
/** Ranges of one tenant that are asked. */
const RANGES_MAX = 1_024

interface Held extends Usage {
  /** Of the range's boundary, when all ranges were asked. */
  version: number
}

interface Known {
  /** By range id. */
  usages: Map<string, Held>
  messages: number
  asking: Promise<void> | null
}

/**
 * How much of a tenant's limits a range may give out: what the tenant's other ranges do not hold.
 *
 * A range counts its own messages exactly. Only for a tenant that is spread over several ranges the others are asked
 * now and then, so that nodes that write at the same time may pass its limits by what they write between two questions.
 */
export class Allowance {
  readonly #ranges: RetainRanges
  readonly #known = new Map<TenantId, Known>()

  constructor(ranges: RetainRanges) {
    this.#ranges = ranges
  }

  /** The limits for the range of `key`; a promise only where its other ranges must be asked first. */
  limitsFor(tenant: TenantId, key: Uint8Array, limits: RetainLimits): RetainLimits | Promise<RetainLimits> {
    if (limits.topicsMax === Infinity && limits.bytesMax === Infinity) return limits
    const start = tenantStart(tenant)
    const { end } = this.#ranges.locate(start)
    if (end === undefined || compareBytes(end, afterSubtree(start)) >= 0) return limits
    const known = this.#of(tenant)
    if (known.asking === null) this.#checkRange(key, known)
    if (known.asking === null && known.messages++ % ASK_EVERY === 0) {
      known.asking = this.#ask(tenant, known).finally(() => {
        known.asking = null
      })
    }
    if (known.asking === null || known.messages > 1) return this.#rest(key, known, limits)
    return known.asking.then(() => this.#rest(key, known, limits))
  }

  /** What each range of the tenant holds, by its id. */
  async usages(tenant: TenantId): Promise<Map<string, Held>> {
    const usages = new Map<string, Held>()
    const start = tenantStart(tenant)
    const tenantEnd = afterSubtree(start)
    let from: Uint8Array | undefined = start
    for (let i = 0; i < RANGES_MAX && from !== undefined && compareBytes(from, tenantEnd) < 0; i++) {
      const { id, end, epoch } = this.#ranges.locate(from)
      const answer = await this.#ranges.query(from, { type: 'usage', tenant })
      if (answer.type === 'usage') usages.set(id, { ...answer.usage, version: epoch.version })
      from = end
    }
    return usages
  }

  /** What the range of `key` said it holds. */
  note(tenant: TenantId, key: Uint8Array, usage: Usage): void {
    const known = this.#known.get(tenant)
    if (known === undefined) return
    const { id } = this.#ranges.locate(key)
    known.usages.set(id, { ...usage, version: known.usages.get(id)?.version ?? 0 })
  }

  /** A split or merge has made another one of it: what it held is its neighbour's, or the reverse. All are asked anew. */
  #checkRange(key: Uint8Array, known: Known): void {
    const { id, epoch } = this.#ranges.locate(key)
    const { version, topics, bytes } = known.usages.get(id) ?? { version: 0, topics: 0, bytes: 0 }
    if (version === epoch.version) return
    known.usages.set(id, { topics, bytes, version: epoch.version })
    known.messages = 0
  }

  #rest(key: Uint8Array, { usages }: Known, { topicsMax, bytesMax }: RetainLimits): RetainLimits {
    const own = this.#ranges.locate(key).id
    for (const [range, { topics, bytes }] of usages) {
      if (range === own) continue
      topicsMax = Math.max(0, topicsMax - topics)
      bytesMax = Math.max(0, bytesMax - bytes)
    }
    return { topicsMax, bytesMax }
  }

  #of(tenant: TenantId): Known {
    let known = this.#known.get(tenant)
    if (known === undefined) {
      known = { usages: new Map(), messages: 0, asking: null }
      this.#known.set(tenant, known)
      const oldest = this.#known.keys().next().value
      if (this.#known.size > TENANTS_MAX && oldest !== undefined) this.#known.delete(oldest)
    }
    return known
  }

  /** Never rejects: what cannot be asked is taken as before. */
  async #ask(tenant: TenantId, known: Known): Promise<void> {
    try {
      known.usages = await this.usages(tenant)
    } catch {
      // Its ranges are being moved or do not answer: the next message's own range decides.
    }
  }
}
