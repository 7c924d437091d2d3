import { heapCapacity, weigh } from '../../base/collections/capacity.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Insert } from '../contract.ts'

/** The bound for one tenant. A node with 512 MiB has it in full, because its bursts are as large as those of any other. */
const TENANT_BYTES_MAX = 128 * 1024 * 1024
/** The bound for one tenant of a small process, against which {@link weigh} counts. */
const SMALL_TENANT_BYTES_MAX = 64 * 1024 * 1024
/** A process is small if its caches have less than this share of their full size: below 480 MiB, or a heap of 240 MiB. */
const SMALL_PERCENT = 15

/** The memory of a waiting message with its callbacks but without its contents, and of its entry for each target session. */
const MESSAGE_BYTES = 700
const TARGET_BYTES = 130

/** Limits the memory of the QoS 0 messages that wait for the lookup of a session, for each tenant and for all tenants. */
export class Qos0Budget {
  readonly #isSmall = heapCapacity(100) <= SMALL_PERCENT
  readonly #tenantBytesMax = this.#isSmall ? SMALL_TENANT_BYTES_MAX : TENANT_BYTES_MAX
  /** One tenant cannot reach this bound alone. */
  readonly #allBytesMax = this.#isSmall ? 2 * SMALL_TENANT_BYTES_MAX : TENANT_BYTES_MAX + heapCapacity(TENANT_BYTES_MAX)
  readonly #bytes = new Map<TenantId, number>()
  #allBytes = 0

  /** Returns what a message counts for one of its target sessions, which all share its contents. */
  weightOf({ message: { topic, properties, payload }, targets }: Insert): number {
    const heapBytes = TARGET_BYTES + (MESSAGE_BYTES + topic.length) / targets.length
    const bufferBytes = (properties.length + payload.length) / targets.length
    return this.#isSmall ? weigh(heapBytes, bufferBytes) : Math.ceil(heapBytes + bufferBytes)
  }

  /** Charges a tenant and returns true, unless a bound has been reached. */
  take(tenant: TenantId, bytes: number): boolean {
    const own = this.#bytes.get(tenant) ?? 0
    // A tenant's first message may wait, because on a small node it can be larger than the limit.
    if ((own > 0 && own + bytes > this.#tenantBytesMax) || this.#allBytes >= this.#allBytesMax) return false
    this.#bytes.set(tenant, own + bytes)
    this.#allBytes += bytes
    return true
  }

  release(tenant: TenantId, bytes: number): void {
    const left = this.#bytes.get(tenant)! - bytes
    if (left === 0) this.#bytes.delete(tenant)
    else this.#bytes.set(tenant, left)
    this.#allBytes -= bytes
  }
}
