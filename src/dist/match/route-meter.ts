import { textBytes } from '../../base/text/text-bytes.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { RouteMemory } from '../contract.ts'

/** A route and a node of the trie, in their typed arrays. */
const ROUTE_BYTES = 52
const NODE_BYTES = 36
/** An interned string without its characters. Most are shared, so this is less than one takes. */
const TEXT_BYTES = 24

/** Counts the memory of each tenant's routes. A name or a level counts wherever it is used, although it is stored once. */
export class RouteMeter implements RouteMemory {
  bytes = 0
  heapBytes = 0
  readonly #tenants = new Map<TenantId, number>()

  bytesOf(tenant: TenantId): number {
    return this.#tenants.get(tenant) ?? 0
  }

  countRoute(tenant: TenantId, receiver: string, change: 1 | -1): void {
    this.#count(tenant, change * ROUTE_BYTES, change * (TEXT_BYTES + receiver.length))
  }

  /** @param text null for the wildcard `+` */
  countLevel(tenant: TenantId, text: string | null, change: 1 | -1): void {
    this.#count(tenant, change * NODE_BYTES, text === null ? 0 : change * (TEXT_BYTES + textBytes(text)))
  }

  #count(tenant: TenantId, arrayBytes: number, heapBytes: number): void {
    this.bytes += arrayBytes + heapBytes
    this.heapBytes += heapBytes
    const total = this.bytesOf(tenant) + arrayBytes + heapBytes
    if (total === 0) this.#tenants.delete(tenant)
    else this.#tenants.set(tenant, total)
  }
}
