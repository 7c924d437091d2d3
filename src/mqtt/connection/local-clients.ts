import type { TenantId } from '../../base/ids.ts'
import type { Slot } from '../../base/slot-list.ts'

/** A connection as the registry sees it. */
export interface Registered {
  /** Ends the connection because another one came for its client id. Resolves once its session is given up. */
  takeOver(): Promise<void>
}

/**
 * Who is connected here, by tenant and client id: at most one connection each. A newcomer takes the place at once, so
 * that of several the last wins, and waits until the one before has given its session up.
 */
export class Registry<Who extends Registered = Registered> {
  readonly #tenants = new Map<TenantId, Map<string, Slot<Who>>>()
  readonly #counted: (tenant: TenantId, connections: number) => void

  /** @param counted told whenever a tenant has more or fewer connections */
  constructor(counted: (tenant: TenantId, connections: number) => void = () => {}) {
    this.#counted = counted
  }

  get(tenant: TenantId, clientId: string): Who | undefined {
    return this.#tenants.get(tenant)?.get(clientId)?.item ?? undefined
  }

  /** Connections of a tenant. */
  count(tenant: TenantId): number {
    return this.#tenants.get(tenant)?.size ?? 0
  }

  /** Client ids of a tenant, in no order; may be gone through while they change. */
  clients(tenant: TenantId): Iterable<string> {
    return this.#tenants.get(tenant)?.keys() ?? []
  }

  /** Those with connections. */
  tenants(): Iterable<TenantId> {
    return this.#tenants.keys()
  }

  /** Takes the place; resolves true when the connection before is gone, null at once where there was none. */
  claim(tenant: TenantId, clientId: string, who: Who): Promise<void> | null {
    let clients = this.#tenants.get(tenant)
    if (clients === undefined) {
      clients = new Map()
      this.#tenants.set(tenant, clients)
    }
    const slot = clients.get(clientId)
    if (slot === undefined) {
      clients.set(clientId, { item: who })
      this.#counted(tenant, clients.size)
      return null
    }
    const before = slot.item!
    slot.item = who
    return before === who ? null : before.takeOver()
  }

  release(tenant: TenantId, clientId: string, who: Who): void {
    const clients = this.#tenants.get(tenant)
    const slot = clients?.get(clientId)
    if (clients === undefined || slot?.item !== who) return
    slot.item = null
    clients.delete(clientId)
    if (clients.size === 0) this.#tenants.delete(tenant)
    this.#counted(tenant, this.count(tenant))
  }

  *all(): Iterable<Who> {
    for (const clients of this.#tenants.values()) for (const { item } of clients.values()) yield item!
  }
}
