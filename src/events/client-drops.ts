import { heapCapacity } from '../base/collections/capacity.ts'
import type { DropReason } from './catalogue.ts'

/** Maximum clients, across all tenants. When it is reached, the counts of the tenants that have the most are discarded. */
const CLIENTS_MAX = 10_000
/** An overflow leaves at most this many clients. It scans all tenants, so it must not recur with the next client. */
const CLIENTS_KEPT_MAX = 9_000
/** Drops are not counted for longer client ids, which limits the memory of the counts. */
const CLIENT_ID_LENGTH_MAX = 256

export interface ClientDrop {
  count: number
  /** The time of the latest drop. */
  timeMs: number
  /** Orders the counts by their latest drop. It is at least the time in µs, so it keeps increasing across a restart. */
  sequence: number
}

type Reasons = { [Reason in DropReason]?: ClientDrop }

/**
 * Counts, in memory, the messages that this process has dropped for each client and reason. A count is a lower bound,
 * because it begins again after a restart or an overflow. Hot path while messages are dropped.
 */
export class ClientDrops {
  readonly #tenants = new Map<string, Map<string, Reasons>>()
  #size = 0
  #sequence = 0

  add(tenant: string, clientId: string, reason: DropReason, count: number, timeMs: number): void {
    if (clientId === '' || clientId.length > CLIENT_ID_LENGTH_MAX) return
    const reasons = this.#tenants.get(tenant)?.get(clientId) ?? this.#addClient(tenant, clientId)
    const drop = (reasons[reason] ??= { count: 0, timeMs: 0, sequence: 0 })
    drop.count += count
    drop.timeMs = Math.floor(timeMs)
    drop.sequence = this.#sequence = Math.max(this.#sequence + 1, drop.timeMs * 1_000)
  }

  /** Returns the counts, the latest last. A null argument matches all. */
  list(
    onlyTenant: string | null,
    onlyClient: string | null,
  ): (ClientDrop & { tenant: string; clientId: string; reason: DropReason })[] {
    const found: ReturnType<ClientDrops['list']> = []
    for (const tenant of onlyTenant === null ? this.#tenants.keys() : [onlyTenant]) {
      const clients = this.#tenants.get(tenant) ?? new Map<string, Reasons>()
      for (const clientId of onlyClient === null ? clients.keys() : [onlyClient]) {
        for (const [reason, drop] of Object.entries(clients.get(clientId) ?? {}))
          found.push({ tenant, clientId, reason: reason as DropReason, ...drop })
      }
    }
    return found.sort((a, b) => a.sequence - b.sequence)
  }

  forget(tenant: string): void {
    this.#size -= this.#tenants.get(tenant)?.size ?? 0
    this.#tenants.delete(tenant)
  }

  #addClient(tenant: string, clientId: string): Reasons {
    if (this.#size >= heapCapacity(CLIENTS_MAX)) this.#evict()
    if (!this.#tenants.has(tenant)) this.#tenants.set(tenant, new Map())
    const reasons: Reasons = {}
    this.#tenants.get(tenant)!.set(clientId, reasons)
    this.#size++
    return reasons
  }

  #evict(): void {
    for (const [tenant] of [...this.#tenants].sort((a, b) => b[1].size - a[1].size)) {
      if (this.#size <= heapCapacity(CLIENTS_KEPT_MAX)) return
      this.forget(tenant)
    }
  }
}
