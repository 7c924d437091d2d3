/**
 * Delays the removal of a route whose last clean subscriber has left. A client that subscribes for each call, as NestJS
 * does, then finds the route and needs no Raft entry. The routes that expire together share the entries of their removal.
 * A kept route counts against no quota, but metrics include it, and publishers on other nodes see it as a subscriber.
 */

import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { crossed, exceeds, thresholds } from '../../../domain/thresholds.ts'

/** Approximate memory of a route here and in one node's route table, without its filter. */
const ROUTE_BYTES = 200

export interface KeptRouteParts {
  clock: Pick<Clock, 'after' | 'monotonic'>
  /** Whether the route table has this process's route. Others can remove it, for example with its tenant. */
  exists(tenant: TenantId, filter: string): boolean
}

export class KeptRoutes {
  readonly #parts: KeptRouteParts
  readonly #remove: (tenant: TenantId, filter: string) => void
  /** The routes that were kept since the last sweep, and those that the next sweep removes. */
  #young = new Set<string>()
  #old = new Set<string>()
  #bytes = 0
  readonly #sweeps: BackgroundTask
  #isSuspended = false

  /** @param remove removes a route from the cluster's routing table */
  constructor(parts: KeptRouteParts, remove: (tenant: TenantId, filter: string) => void) {
    this.#parts = parts
    this.#remove = remove
    this.#sweeps = new BackgroundTask(parts.clock, () => {
      if (this.#old.size > 0) crossed('keptRouteMs')
      this.#sweep()
      return this.#old.size > 0 ? thresholds.keptRouteMs : null
    })
  }

  /** Keeps a route that all nodes have. Returns false if the caller must remove it instead. */
  keep(tenant: TenantId, filter: string): boolean {
    const key = `${tenant}\0${filter}`
    if (this.#isSuspended || exceeds('keptRouteBytesMax', this.#bytes + bytesOf(key))) return false
    this.#young.add(key)
    this.#bytes += bytesOf(key)
    this.#sweeps.wake(thresholds.keptRouteMs)
    return true
  }

  /** Hands a route back to the caller, which must remove it eventually. Returns true if it was kept and still exists. */
  take(tenant: TenantId, filter: string): boolean {
    const key = `${tenant}\0${filter}`
    if (!this.#young.delete(key) && !this.#old.delete(key)) return false
    this.#bytes -= bytesOf(key)
    return this.#parts.exists(tenant, filter)
  }

  /** Removes all kept routes, and keeps none until {@link resume}. */
  suspend(): void {
    this.#isSuspended = true
    this.#sweeps.cancel()
    this.#sweep()
    this.#sweep()
  }

  resume(): void {
    this.#isSuspended = false
  }

  #sweep(): void {
    const expired = this.#old
    this.#old = this.#young
    this.#young = new Set()
    for (const key of expired) {
      this.#bytes -= bytesOf(key)
      const cut = key.indexOf('\0')
      this.#remove(key.slice(0, cut) as TenantId, key.slice(cut + 1))
    }
  }
}

function bytesOf(key: string): number {
  return ROUTE_BYTES + key.length
}
