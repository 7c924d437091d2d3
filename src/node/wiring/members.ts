import { ProfileWriter, storedProfile } from '../../admin/members/profiles.ts'
import { Replacement, type SuccessionStore } from '../../admin/members/replacement.ts'
import type { Decommissioner } from '../../admin/ranges/decommission.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MemberProfile, MemberRegistry } from '../../cluster/member-list.ts'
import type { NodeId } from '../../model/ids.ts'
import { type KnownNode, readAddresses } from '../data-dir/address-book.ts'
import type { NodeParts } from './parts.ts'
import { hasCurrentMetadata } from './workers.ts'

const RESPONSE_MS_MAX = 2_000

/** Makes the member list follow the cluster metadata, and stores this node's profile there. Returns a stop function. */
export function followRegistry(
  { cluster, ranges, clock, log }: Pick<NodeParts, 'cluster' | 'ranges' | 'clock' | 'log'>,
  dataPath: string,
): () => void {
  const { meta } = ranges
  // A member that has been down since before the upgrade has stored no profile.
  const book = new Map(readAddresses(dataPath).map((known) => [known.id, known]))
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
  return () => {
    unfollow()
    writer.stop()
  }
}

/** Creates the service by which a new node replaces its dead namesake. It also starts once the node joins a cluster. */
export function openReplacement(parts: NodeParts, store: SuccessionStore, decommissioner: Decommissioner): Replacement {
  const { cluster, ranges, clock, log } = parts
  const replacement = new Replacement({
    store,
    members: cluster.members,
    state: () => ranges.meta.state,
    isCurrent: () => hasCurrentMetadata(parts),
    responds: (id) =>
      cluster.nodes.status(id, { deadlineMs: RESPONSE_MS_MAX }).then(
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

/** Adds the likely cause and the remedy to the cluster's refusal of a decommissioned node. Returns any other error as it is. */
export function explainRemoval(error: Error, { members }: NodeParts['cluster'], dataPath: string): Error {
  if (!(error instanceof BrokerError) || error.code !== 'NOT_AUTHORIZED') return error
  const self = members().find((member) => member.self)
  const seed = members().find((member) => !member.self && member.state === 'alive')
  const isReplaced = members().some(({ id, name, state }) => id !== self?.id && name === self?.name && state !== 'left')
  if (!isReplaced || seed === undefined) return error
  return new BrokerError(
    error.code,
    `Cannot join the cluster: this node was decommissioned when "${self?.name}" started with an empty data directory, as it does without its volume. ` +
      `The cluster has rebuilt its data elsewhere. Empty "${dataPath}", and start the node again with --seed ${seed.address}`,
  )
}

/** Returns null for a worker, which the address book lists as NODE/INDEX. */
function guessProfile(id: NodeId, known: KnownNode | undefined): MemberProfile | null {
  if (known !== undefined && /\/\d+$/.test(known.name)) return null
  return { name: known?.name ?? id, address: known?.address ?? '', version: '', zone: null, roles: [] }
}
