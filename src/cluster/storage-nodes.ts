import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import type { Member } from './member-list.ts'
import { isStateful } from './roles.ts'
import { type Address, isAddress, type StorageNode } from './underlay/core/index.ts'
import { type Endpoint, endpointOf, isHostName, isLoopback } from './underlay/shell/addresses.ts'

/** Interval between lookups. It is shorter than the time for which an empty node listens before it founds a cluster. */
const RESOLVE_MS = 2_000
/** Maximum number of missing nodes whose names are resolved, and of addresses that are kept for each. */
const NAMES_MAX = 16
const ADDRESSES_MAX = 4

type KnownMember = Pick<Member, 'id' | 'name' | 'state' | 'address' | 'roles'>

export interface StorageNodesOptions {
  /** Returns no address for an unknown name, and never rejects. */
  resolve(endpoint: Endpoint): Promise<readonly Address[]>
  publish(nodes: readonly StorageNode[]): void
  clock: Clock
}

/**
 * Reports the cluster's storage nodes to gossip, with the places to look for the missing ones: their last addresses, and
 * those to which their names resolve now. Nothing is resolved while all are alive.
 */
export class StorageNodes {
  readonly #options: StorageNodesOptions
  #members: readonly KnownMember[] = []
  readonly #resolved = new Map<string, readonly Address[]>()
  readonly #lookups: BackgroundTask

  constructor(options: StorageNodesOptions) {
    this.#options = options
    this.#lookups = new BackgroundTask(options.clock, () => this.#resolve())
  }

  /** @param members all nodes, including those that are known only from the data directory */
  update(members: readonly KnownMember[]): void {
    this.#members = members
    const missing = new Set<string>(this.#missing().map(({ id }) => id))
    for (const id of this.#resolved.keys()) if (!missing.has(id)) this.#resolved.delete(id)
    this.#publish()
    if (missing.size > 0) this.#lookups.wake(0)
  }

  stop(): void {
    this.#lookups.stop()
  }

  /** Resolves one name at a time, so that a slow DNS server blocks only one thread of the pool. */
  async #resolve(): Promise<number | null> {
    for (const { id, name, address } of this.#missing()) {
      const found = await this.#options.resolve({ host: name, port: endpointOf(address as Address).port })
      if (this.#lookups.isStopped) return null
      this.#resolved.set(id, found.filter(isRoutable).slice(0, ADDRESSES_MAX))
      this.#publish()
    }
    return this.#missing().length > 0 ? RESOLVE_MS : null
  }

  #missing(): KnownMember[] {
    return this.#members
      .filter((each) => mayStore(each) && each.state !== 'alive' && isHostName(each.name) && isRoutable(each.address))
      .slice(0, NAMES_MAX)
  }

  #publish(): void {
    const inUse = new Set(this.#members.flatMap(({ state, address }) => (state === 'alive' ? address : [])))
    this.#options.publish(
      this.#members.filter(mayStore).map(({ id, name, state, address }) => ({
        name,
        address: state === 'dead' ? null : (address as Address),
        missingAt: isAddress(address) && !inUse.has(address) ? (address as Address) : undefined,
        resolvedAt: state === 'alive' ? undefined : this.#resolved.get(id)?.filter((each) => !inUse.has(each)),
      })),
    )
  }
}

/** A member whose roles are unknown may store data. */
function mayStore({ state, roles }: KnownMember): boolean {
  return state !== 'left' && (roles.length === 0 || isStateful(roles))
}

function isRoutable(address: string): boolean {
  return isAddress(address) && !isLoopback(endpointOf(address as Address).host)
}
