import { assert } from '../../../base/assert.ts'
import { BrokerError } from '../../../base/errors.ts'
import { Membership } from '../../raft/conf-change.ts'
import type { ConfState, MemberChange } from '../../raft/index.ts'
import type { RangeDescriptor, ReplicaDescriptor } from '../../range/coprocessor.ts'
import { lagOf } from '../health/metrics.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { Place } from '../replica/raft-schema.ts'

/** The Raft role that a store's replica should have in a range. */
export interface ReplicaChange {
  store: string
  role: 'voter' | 'learner' | 'none'
}

/**
 * Maximum lag, in log entries, at which a learner may be promoted, because a lagging voter can block commits. Balancers
 * should use a stricter limit.
 */
const VOTER_LAG_ENTRIES_MAX = 10_000

/**
 * Validates changes to a range's replicas, and translates them into a Raft configuration change. A new replica gets an
 * unused id. A replica can become a voter only after it has caught up as a learner. A quorum must be reachable after
 * the change.
 *
 * Source: Ongaro, thesis, 4.2.1.
 */
export function memberChanges(
  { replicas, id: range }: RangeDescriptor,
  group: RaftGroup,
  changes: readonly ReplicaChange[],
): { members: MemberChange[]; places: Place[] } {
  const members: MemberChange[] = []
  const places: Place[] = []
  const lag = group.leads ? lagOf(group) : null
  let next = group.nextReplica
  for (const { store, role } of changes) {
    const known = replicas.find((replica) => replica.store === store)
    if (known === undefined && role === 'none') {
      throw new BrokerError(
        'NOT_FOUND',
        `Cannot remove node "${store}" from range "${range}": the node has no replica of that range`,
      )
    }
    if (role === 'voter' && known?.role !== 'voter' && lag !== null) {
      const why = known === undefined ? 'make it a learner first' : lagProblem(lag[store] ?? null)
      if (why !== null)
        throw new BrokerError('CONFLICT', `Cannot make node "${store}" a voter of range "${range}": ${why}`)
    }
    const id = known?.replica ?? next++
    if (known === undefined) places.push({ replica: id, store })
    members.push({ id, type: role === 'none' ? 'remove' : role === 'voter' ? 'add-voter' : 'add-learner' })
  }
  if (lag !== null) checkMajority(range, group, members)
  return { members, places }
}

/** Throws unless a majority of the new voters is reachable now. Otherwise the range would lose its quorum. */
function checkMajority(range: string, group: RaftGroup, members: readonly MemberChange[]): void {
  const { voters: before } = group.status().config
  const voters = new Set(before)
  for (const { id, type } of members) {
    if (type === 'add-voter') voters.add(id)
    else voters.delete(id)
  }
  const reachable = new Set([group.replica, ...group.peers().flatMap(({ id, active }) => (active ? [id] : []))])
  const reachableVoters = [...voters].filter((id) => reachable.has(id)).length
  if (voters.size === 0 || reachableVoters * 2 > voters.size) return
  const message = `Cannot change the replicas of range "${range}": only ${reachableVoters} of ${voters.size} voters would be reachable`
  throw new BrokerError('CONFLICT', `${message}; restore the unreachable nodes first, or remove those that are dead`)
}

function lagProblem(entries: number | null): string | null {
  if (entries === null) return 'it is unresponsive or waiting for a snapshot; try again when it has caught up'
  if (entries <= VOTER_LAG_ENTRIES_MAX) return null
  return `it is ${entries} entries behind; try again when it has caught up`
}

/** Converts a Raft configuration into a list of replicas with their stores and roles. */
export function replicasOf(config: ConfState, group: RaftGroup, range: string): ReplicaDescriptor[] {
  const membership = new Membership(config)
  return membership.members.map((replica) => {
    const store = group.storeOf(replica)
    assert(store !== undefined, `The store of replica ${replica} of range "${range}" is unknown`)
    return { store, replica, role: membership.isVoter(replica) ? 'voter' : 'learner' }
  })
}

/** Tracks a range's Raft membership changes that are in the log but are not yet known to be committed. */
export class PendingChanges {
  readonly #range: string
  readonly #byIndex = new Map<number, { term: number; answer: (error: BrokerError | null) => void }>()

  constructor(range: string) {
    this.#range = range
  }

  get size(): number {
    return this.#byIndex.size
  }

  add({ index, term }: { index: number; term: number }, answer: (error: BrokerError | null) => void): void {
    this.#byIndex.set(index, { term, answer })
  }

  committed({ index, term }: { index: number; term: number }): void {
    const change = this.#byIndex.get(index)
    this.#byIndex.delete(index)
    const lost = `The replica change of range "${this.#range}" was overwritten by another leader`
    change?.answer(change.term === term ? null : new BrokerError('NOT_LEADER', lost))
  }

  fail(error: BrokerError): void {
    for (const { answer } of this.#byIndex.values()) answer(error)
    this.#byIndex.clear()
  }
}
