import { type Slot, SlotList } from '../../base/collections/slot-list.ts'
import { SortedMap } from '../../base/collections/sorted-map.ts'
import type { TenantId } from '../../domain/ids.ts'

/** The part of a connection that the node's table of connected clients needs. */
export interface LocalClient {
  /** Closes the connection because a newer one has the same client id. Resolves once its session is detached. */
  takeOver(): Promise<void>
}

/**
 * The clients connected to this node, with at most one connection per tenant and client id. In a session takeover, the
 * new connection is listed immediately, so that the latest always wins. It then waits for the previous connection to
 * release the session.
 */
export class LocalClients<Entry extends LocalClient = LocalClient> {
  /** The closed connections that may have publishes waiting. One client id can have several. */
  readonly closed = new SlotList<Entry>()
  readonly #tenants = new SortedMap<TenantId, Map<string, Slot<Entry>>>()
  readonly #onCountChanged: (tenant: TenantId, connections: number) => void

  /** @param onCountChanged called whenever a tenant's connection count changes */
  constructor(onCountChanged: (tenant: TenantId, connections: number) => void = () => {}) {
    this.#onCountChanged = onCountChanged
  }

  get(tenant: TenantId, clientId: string): Entry | undefined {
    return this.#tenants.get(tenant)?.get(clientId)?.item ?? undefined
  }

  /** Number of connections of a tenant. */
  count(tenant: TenantId): number {
    return this.#tenants.get(tenant)?.size ?? 0
  }

  /** A tenant's client ids, unordered. Safe to iterate while clients connect and disconnect. */
  clients(tenant: TenantId): Iterable<string> {
    return this.#tenants.get(tenant)?.keys() ?? []
  }

  /** Returns a sorted page of the tenants that have at least one connection. */
  tenantsAfter(after: string, limit: number): TenantId[] {
    return this.#tenants.keysAfter(after, limit)
  }

  /**
   * Registers a connection. Returns a promise for the takeover of the previous connection, or null if there was none.
   */
  claim(tenant: TenantId, clientId: string, connection: Entry): Promise<void> | null {
    let clients = this.#tenants.get(tenant)
    if (clients === undefined) {
      clients = new Map()
      this.#tenants.set(tenant, clients)
    }
    const slot = clients.get(clientId)
    if (slot === undefined) {
      clients.set(clientId, { item: connection })
      this.#onCountChanged(tenant, clients.size)
      return null
    }
    const previous = slot.item!
    slot.item = connection
    return previous === connection ? null : previous.takeOver()
  }

  release(tenant: TenantId, clientId: string, connection: Entry): void {
    const clients = this.#tenants.get(tenant)
    const slot = clients?.get(clientId)
    if (clients === undefined || slot?.item !== connection) return
    slot.item = null
    clients.delete(clientId)
    if (clients.size === 0) this.#tenants.delete(tenant)
    this.#onCountChanged(tenant, this.count(tenant))
  }

  *all(): Iterable<Entry> {
    for (const clients of this.#tenants.values()) for (const { item } of clients.values()) yield item!
  }
}
