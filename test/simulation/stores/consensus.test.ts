import { expect, test } from 'vitest'
import type { Entry, Ready, Status } from '../../../src/kv/raft/index.ts'
import { FIRST_INDEX } from '../../../src/kv/range/range.ts'
import type { RaftGroup } from '../../../src/kv/store/replica/raft-group.ts'
import { Consensus } from './consensus.ts'
import type { DiskView } from './disk-view.ts'

const INDEX = FIRST_INDEX + 1
const ENTRY = { index: INDEX, term: 1, type: 'command', data: new Uint8Array(0) } as unknown as Entry

/**
 * The leader `s1` of three voters commits an entry, and erases its log without applying it. Then `s2` applies it.
 * @param holders the stores whose disks have the entry when it is committed
 * @returns the commit index that the checker knows
 */
function commitAndLeave(holders: readonly string[]): number {
  const range = { hardState: {}, compacted: { index: FIRST_INDEX }, last: INDEX }
  const disk = { ranges: new Map([['r', range]]), term: () => 1 } as unknown as DiskView
  const disks = new Map(holders.map((store) => [store, disk]))
  const consensus = new Consensus({ disk: (store) => disks.get(store), lost: () => false, committed: () => {} })
  const ready = (replica: number, role: string, commit: number, committed: Entry[]) => {
    const status = { role, term: 1, commit, applied: FIRST_INDEX, config: { voters: [1, 2, 3], outgoing: [] } }
    const group = { replica, log: { term: () => 1 } } as unknown as RaftGroup
    const [before, after] = [status, status] as unknown as [Status, Status]
    consensus.ready(`s${replica}`, 'r', group, { entries: [], committed } as unknown as Ready, before, after)
  }
  ready(2, 'follower', FIRST_INDEX, [])
  ready(1, 'leader', INDEX, [])
  disks.delete('s1')
  ready(2, 'follower', INDEX, [ENTRY])
  return consensus.committedIndex('r')
}

test('entries stay committed after their leader has removed itself without applying them', () => {
  expect(commitAndLeave(['s1', 's2'])).toBe(INDEX)
})

test('an entry that was never on the disks of a quorum is a violation', () => {
  expect(() => commitAndLeave(['s2'])).toThrow('Committed is durable')
})
