import { expect, test } from 'vitest'
import { memberChanges } from '../../../../src/kv/store/lifecycle/replica-change.ts'
import type { RaftGroup } from '../../../../src/kv/store/replica/raft-group.ts'

const REPLICAS = [
  { store: 's1', replica: 1, role: 'voter' },
  { store: 's2', replica: 2, role: 'learner' },
] as const

/** Promotes a learner with the given progress, on a leader whose log ends at 30,000. */
function changes(peer: { match: number; active?: boolean; state?: string }, leads = true) {
  const group = {
    replica: 1,
    nextReplica: 3,
    leads,
    storeOf: (id: number) => `s${id}`,
    status: () => ({ lastIndex: 30_000, config: { voters: [1] } }),
    peers: () => [{ id: 2, active: true, state: 'replicate', ...peer }],
  } as unknown as RaftGroup
  const descriptor = { id: 'r', service: 'inbox', epoch: { version: 1, confVersion: 1 }, replicas: REPLICAS } as const
  return () => memberChanges(descriptor, group, [{ store: 's2', role: 'voter' }]).members
}

test('a learner becomes a voter only if it is nearly caught up, responsive and initialized', () => {
  const voter = [{ id: 2, type: 'add-voter' }]
  expect(changes({ match: 30_000 })()).toEqual(voter)
  expect(changes({ match: 20_000 })()).toEqual(voter)
  expect(changes({ match: 19_999 })).toThrow('Cannot make node "s2" a voter of range "r": it is 10001 entries behind')
  expect(changes({ match: 30_000, active: false })).toThrow('it is unresponsive')
  expect(changes({ match: 30_000, state: 'snapshot' })).toThrow('waiting for a snapshot')
  expect(changes({ match: 0 })).toThrow('waiting for a snapshot')
  // A follower has no progress information, so it skips the check; Raft then rejects its request.
  expect(changes({ match: 0 }, false)()).toEqual(voter)
})

test('a change that would leave the group without a reachable quorum is rejected', () => {
  const replicas = [1, 2, 3, 4, 5].map((replica) => ({ store: `s${replica}`, replica, role: 'voter' as const }))
  const dead = [4, 5]
  const group = {
    replica: 1,
    nextReplica: 6,
    leads: true,
    storeOf: (id: number) => `s${id}`,
    status: () => ({ lastIndex: 9, config: { voters: [1, 2, 3, 4, 5] } }),
    peers: () => [2, 3, 4, 5].map((id) => ({ id, match: 9, active: !dead.includes(id), state: 'replicate' })),
  } as unknown as RaftGroup
  const descriptor = { id: 'r', service: 'inbox', epoch: { version: 1, confVersion: 1 }, replicas } as const
  const remove = (...stores: string[]) =>
    memberChanges(
      descriptor,
      group,
      stores.map((store) => ({ store, role: 'none' })),
    ).members.length
  const demote = (store: string) => memberChanges(descriptor, group, [{ store, role: 'learner' }])
  expect(remove('s4')).toBe(1)
  expect(remove('s4', 's3')).toBe(2)
  expect(() => remove('s3')).toThrow('only 2 of 4 voters would be reachable')
  expect(() => demote('s2')).toThrow('only 2 of 4 voters would be reachable')
  // The leader counts as reachable, and may be removed if the others form a quorum.
  dead.length = 0
  expect(remove('s1')).toBe(1)
})
