import { hashText } from '../../../base/bytes/hash.ts'
import { setBounded } from '../../../base/collections/bounded-map.ts'
import type { Address } from './member.ts'
import type { Hello } from './message.ts'

/** A member of the cluster that has a storage role. */
export interface StorageNode {
  name: string
  /** Null while the node is down. */
  address: Address | null
  /** The last known address of a node that is suspect or down. */
  missingAt?: Address | undefined
  /** The addresses to which the name of a node that is suspect or down resolves now. */
  resolvedAt?: readonly Address[] | undefined
}

/** Several times the interval at which the members of another cluster contact their seeds. */
const OUTSIDER_TTL_MS = 60_000
const OUTSIDERS_MAX = 256

/** Returns the addresses at which a missing node may return. A live node has none. */
export function contactsOf({ missingAt, resolvedAt = [] }: StorageNode): readonly Address[] {
  return missingAt === undefined ? resolvedAt : [missingAt, ...resolvedAt]
}

export function hashName(name: string): number {
  return hashText(name) >>> 0
}

/**
 * Lets a member without a storage role tell an outage of the storage nodes from the loss of their data. The data is lost
 * if all are down, and each has a running namesake outside the cluster. It also recognizes a missing storage node that
 * has lost its data.
 */
export class StorageWatch {
  #nodes: readonly StorageNode[] = []
  readonly #outsiders = new Map<Address, { nameHash: number; atMs: number }>()

  get count(): number {
    return this.#nodes.length
  }

  update(nodes: readonly StorageNode[]): void {
    this.#nodes = nodes
    // An outsider that has joined is no evidence of a loss when it goes down later.
    for (const address of this.liveAddresses()) this.#outsiders.delete(address)
  }

  /**
   * Returns the name of the missing node that has sent this discovery message, or null. An address may be inherited, so
   * the name must match too.
   * @param isSeed whether a seed points to the sender, which may then have a new address
   */
  recognize(from: Address, { address, nameHash }: Hello, isSeed: boolean): string | null {
    const isSender = (contact: Address) => isSeed || contact === from || contact === address
    return this.#nodes.find((node) => hashName(node.name) === nameHash && contactsOf(node).some(isSender))?.name ?? null
  }

  /** Records a discovery message from a node that has no cluster, or another one. */
  onOutsider(address: Address, nameHash: number, now: number): void {
    setBounded(this.#outsiders, address, { nameHash, atMs: now }, OUTSIDERS_MAX)
  }

  liveAddresses(): Address[] {
    return this.#nodes.flatMap(({ address }) => address ?? [])
  }

  isLost(now: number): boolean {
    const recent = [...this.#outsiders.values()].filter(({ atMs }) => now - atMs <= OUTSIDER_TTL_MS)
    // Nodes may share a name, so one namesake stands for only one of them.
    const takeNamesake = (name: string) => {
      const at = recent.findIndex(({ nameHash }) => nameHash === hashName(name))
      return at >= 0 && recent.splice(at, 1).length > 0
    }
    return this.count > 0 && this.#nodes.every(({ name, address }) => address === null && takeNamesake(name))
  }
}
