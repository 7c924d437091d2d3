import { describe, expect, test } from 'vitest'
import type { Message, Persisted } from '../../../../src/kv/raft/index.ts'
import { Membership, NO_CONFIG, RaftNode } from '../../../../src/kv/raft/index.ts'
import { Leader } from '../../../../src/kv/raft/leader.ts'
import { RaftLog } from '../../../../src/kv/raft/log.ts'
import { Outbox } from '../../../../src/kv/raft/outbox.ts'
import { Inflights } from '../../../../src/kv/raft/progress.ts'
import { Quorum } from '../../../../src/kv/raft/quorum.ts'
import { ReceivedIndexTracker } from '../../../../src/kv/raft/received-index.ts'
import { Replication } from '../../../../src/kv/raft/replication.ts'
import { Disk, type WriteRecord } from './host.ts'
import { optionsOf, RaftWorld } from './simulation.ts'

/** Replaces a method, or a getter, of a class; the returned function puts it back. */
function plant<Class extends object>(
  prototype: Class,
  name: keyof Class & string,
  bug: PropertyDescriptor,
): () => void {
  const before = Object.getOwnPropertyDescriptor(prototype, name)!
  Object.defineProperty(prototype, name, { ...before, ...bug })
  return () => Object.defineProperty(prototype, name, before)
}

/** Plants a bug that sends messages of this type without waiting for the disk. */
function sendWithoutWaiting(type: string): () => void {
  const { sendAfterPersist } = Outbox.prototype
  return plant(Outbox.prototype, 'sendAfterPersist', {
    value(this: Outbox, message: Parameters<typeof sendAfterPersist>[0]) {
      if (message.type === type) this.send(message)
      else sendAfterPersist.call(this, message)
    },
  })
}

/** Bugs that the simulation must catch. Each function plants one and returns a function that removes it. */
const BUGS: Record<string, () => () => void> = {
  'a vote is not written': () => {
    const { write } = Disk.prototype
    return plant(Disk.prototype, 'write', {
      value(this: Disk, record: WriteRecord) {
        const { hardState } = record
        write.call(this, { ...record, hardState: hardState === null ? null : { ...hardState, vote: null } })
      },
    })
  },
  'a vote is given before it is on disk': () => sendWithoutWaiting('vote-answer'),
  'appends are answered before they are on disk': () => sendWithoutWaiting('append-answer'),
  'the leader counts its own write before it is on disk': () => {
    const { match } = Replication.prototype
    return plant(Replication.prototype, 'match', {
      value(this: Replication, id: number) {
        return this.peers.has(id) ? match.call(this, id) : Number.MAX_SAFE_INTEGER
      },
    })
  },
  'an entry of an older term is committed by count': () => plant(Leader.prototype, 'mayCommit', { value: () => true }),
  'reads are granted before the term has committed anything': () =>
    plant(Leader.prototype, 'knowsCommit', { value: () => true }),
  'votes go to logs that lack entries': () => plant(RaftLog.prototype, 'isUpToDate', { value: () => true }),
  'reads are granted without asking a majority': () =>
    plant(Replication.prototype, 'agreedRound', { value: (own: number) => own }),
  'several voters change at once': () => {
    const { after } = Membership.prototype
    return plant(Membership.prototype, 'after', {
      value(this: Membership, change: Parameters<typeof after>[0]) {
        const next = after.call(this, change)
        return next.joint ? next.after({ members: [], leave: 'auto' }) : next
      },
    })
  },
  'completions of replaced writes are accepted': () =>
    plant(RaftLog.prototype, 'isCurrent', {
      value(this: RaftLog, report: Persisted) {
        return report.index <= this.lastIndex
      },
    }),
  'a cleared replica forgets its vote': () => {
    const { empty } = Disk.prototype
    return plant(Disk.prototype, 'empty', {
      value(this: Disk, snapshot: Parameters<typeof empty>[0]) {
        empty.call(this, snapshot)
        this.hardState = { term: 0, vote: null, commit: 0 }
      },
    })
  },
  'a replica with a longer log is cleared for a snapshot': () =>
    plant(RaftNode.prototype, 'wants', { value: () => true }),
  'the commit index is not written': () => {
    const { write } = Disk.prototype
    return plant(Disk.prototype, 'write', {
      value(this: Disk, record: WriteRecord) {
        const { hardState, install } = record
        const commit = install?.index ?? this.hardState.commit
        write.call(this, { ...record, hardState: hardState === null ? null : { ...hardState, commit } })
      },
    })
  },
  'one replica receiving an entry counts as a quorum': () => {
    const { takeQuorumIndex } = ReceivedIndexTracker.prototype
    return plant(ReceivedIndexTracker.prototype, 'takeQuorumIndex', {
      value(this: ReceivedIndexTracker, _: Quorum, stored: Parameters<typeof takeQuorumIndex>[1]) {
        return takeQuorumIndex.call(this, new Quorum({ ...NO_CONFIG, voters: [1] }), stored)
      },
    })
  },
  'appends in flight are not bounded': () => plant(Inflights.prototype, 'isFull', { value: () => false }),
  'vote messages omit the commit index': () => {
    const undo = (['send', 'sendAfterPersist'] as const).map((name) => {
      const original = Outbox.prototype[name]
      return plant(Outbox.prototype, name, {
        value(this: Outbox, message: Message) {
          original.call(this, 'commitTerm' in message ? { ...message, commit: 0 } : message)
        },
      })
    })
    return () => {
      for (const each of undo) each()
    }
  },
}

/**
 * A starting seed for each bug, with the fault profile that exposes it most often. Default 0. See {@link optionsOf}.
 */
const START_SEEDS: Record<string, number> = {
  'one replica receiving an entry counts as a quorum': 6,
  'a vote is not written': 2,
  'a vote is given before it is on disk': 8,
  'reads are granted before the term has committed anything': 9,
  'an entry of an older term is committed by count': 1,
  'several voters change at once': 3,
  'a cleared replica forgets its vote': 1_423,
  'a replica with a longer log is cleared for a snapshot': 3_377,
  'vote messages omit the commit index': 3,
  'the commit index is not written': 3,
}
/** The number of seeds within which a bug must be caught. Rare bugs get more. */
const TRIES_MAX = 100
const TRIES_MAX_BY_START_SEED: Record<number, number> = { 8: 900 }

describe('a planted bug is caught', () => {
  test.each(Object.entries(BUGS))('%s', (name, bug) => {
    const undo = bug()
    try {
      // A TypeError from an outdated plant must not count as catching the bug.
      expect(String(firstViolation(START_SEEDS[name] ?? 0))).toMatch(/^(Violation|InvariantError): /)
    } finally {
      undo()
    }
  })

  test('a stale read is detected from the client history alone', () => {
    const undo = BUGS['reads are granted without asking a majority']!()
    try {
      expect(`${firstViolation(0, true)}`).toContain('Linearizability')
    } finally {
      undo()
    }
  })
})

function firstViolation(startSeed: number, blind = false): unknown {
  for (let tries = 0; tries < (TRIES_MAX_BY_START_SEED[startSeed] ?? TRIES_MAX); tries++) {
    try {
      const group = new RaftWorld({ ...optionsOf(startSeed + 10 * tries), blind })
      group.run(15_000)
      group.calm(group.minority())
      group.converge(30_000)
    } catch (error) {
      return error
    }
  }
  return null
}
