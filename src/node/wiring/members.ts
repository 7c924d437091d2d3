import type { MemberProfile, MemberRegistry } from '../../cluster/member-list.ts'
import type { KnownNode } from '../../data-dir/address-book.ts'
import type { SuccessionStore } from '../../data-dir/succession-file.ts'
import type { NodeId } from '../../domain/ids.ts'
import { Replacement } from '../../features/cluster/replacement.ts'
import { hasCurrentMetadata, type NodeParts } from '../../features/node-parts.ts'
import type { Decommissioner } from '../../features/ranges/decommission.ts'
import { ProfileWriter, storedProfile } from '../../runtime/settings/profiles.ts'

const RESPONSE_MS_MAX = 2_000

/** Makes the member list follow the cluster metadata, and stores this node's profile there. */
export function followRegistry(
  { cluster, ranges, clock, log, stops }: NodeParts,
  addressBook: readonly KnownNode[],
): void {
  const { meta } = ranges
  // A member that has been down since before the upgrade has stored no profile.
  const book = new Map(addressBook.map((known) => [known.id, known]))
  const registry: MemberRegistry = {
    ids: () => meta.state.members.keys() as Iterable<NodeId>,
    profileOf: (id) => storedProfile(meta.state, id) ?? guessProfile(id, book.get(id)),
    nameOf: (id) => (storedProfile(meta.state, id) ?? book.get(id))?.name ?? null,
    isRemoved: (id) => meta.state.gone.has(id),
  }
  cluster.memberList.registry = registry
  cluster.updateStorageNodes()
  const unfollow = meta.follow(({ type }) => {
    if (type === 'member' || type === 'gone') cluster.updateStorageNodes()
  })
  const writer = new ProfileWriter({
    self: cluster.underlay.self.id,
    profile: () => cluster.memberList.withWorkers().find(({ self }) => self)!,
    meta: ranges.metaRanges,
    local: meta,
    clock,
    log,
  })
  stops.push(() => writer.stop(), unfollow)
}

/** Creates the controller by which a new node replaces its dead namesake. It also starts once the node joins a cluster. */
export function openReplacement(parts: NodeParts, store: SuccessionStore, decommissioner: Decommissioner): Replacement {
  const { cluster, ranges, clock, log } = parts
  const replacement = new Replacement({
    store,
    members: cluster.members,
    state: () => ranges.meta.state,
    isCurrent: () => hasCurrentMetadata(parts),
    responds: (id) =>
      parts.nodeClient.status(id, { deadlineMs: RESPONSE_MS_MAX }).then(
        ({ hostId }) => hostId === id,
        () => false,
      ),
    decommissioner,
    keys: cluster.overlay.keys,
    clock,
    log,
  })
  cluster.underlay.on(({ type }) => type === 'adopted' && replacement.start())
  return replacement
}

/** Returns null for a worker, which the address book lists as NODE/INDEX. */
function guessProfile(id: NodeId, known: KnownNode | undefined): MemberProfile | null {
  if (known !== undefined && /\/\d+$/.test(known.name)) return null
  return { name: known?.name ?? id, address: known?.address ?? '', version: '', zone: null, roles: [] }
}
