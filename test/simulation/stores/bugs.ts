import type { Batch } from '../../../src/kv/engine/engine.ts'
import type { ConfState, Entry, HardState } from '../../../src/kv/raft/index.ts'
import { RaftLog } from '../../../src/kv/raft/log.ts'
import { Outbox } from '../../../src/kv/raft/outbox.ts'
import { Quorum } from '../../../src/kv/raft/quorum.ts'
import { ClientSessions } from '../../../src/kv/range/client-sessions.ts'
import type { Run } from '../../../src/kv/range/entry.ts'
import { recordOf } from '../../../src/kv/range/schema.ts'
import { SnapshotReceiver } from '../../../src/kv/snapshot/index.ts'
import { RaftGroup } from '../../../src/kv/store/replica/raft-group.ts'
import { RangeLog } from '../../../src/kv/store/replica/range-log.ts'
import { Replica } from '../../../src/kv/store/replica/replica.ts'
import { ReplicaSet } from '../../../src/kv/store/replica-set.ts'
import { SimulatedEngine } from '../simulator/simulated-engine.ts'
import { SERVICE } from './disk-view.ts'
import type { RunOptions } from './run.ts'

/** A bug to plant in the production store. `plant` returns a function that removes it. */
export interface Bug {
  plant(): () => void
  /** The failure that the bug must cause. Any other error, such as a TypeError from an outdated plant, does not count. */
  breaks: RegExp
  /** The run options that expose the bug most often. Default: any run. */
  where?: RunOptions
}

/** Replaces a method of a class. */
function replace<Class extends object>(prototype: Class, name: keyof Class & string, value: unknown): () => void {
  const before = Object.getOwnPropertyDescriptor(prototype, name)!
  Object.defineProperty(prototype, name, { ...before, value })
  return () => Object.defineProperty(prototype, name, before)
}

/** Plants a bug that sends messages of this type without waiting for the disk. */
function sendWithoutWaiting(type: string): () => void {
  const { sendAfterPersist } = Outbox.prototype
  return replace(
    Outbox.prototype,
    'sendAfterPersist',
    function (this: Outbox, message: Parameters<typeof sendAfterPersist>[0]) {
      if (message.type === type) this.send(message)
      else sendAfterPersist.call(this, message)
    },
  )
}

const MANY_SPLITS: RunOptions = {
  voters: 3,
  delayMsMax: 60,
  meanMs: { split: 700, crash: 2_500, transfer: 1_000, 'symmetric partition': 3_000 },
}
const MANY_CHANGES: RunOptions = {
  stores: 5,
  voters: 3,
  meanMs: { membership: 400, transfer: 1_500, crash: 4_000, 'symmetric partition': 5_000 },
}

/**
 * Bugs that the simulation must catch, as an invariant violation or a failed assertion in the store. Bugs in the Raft
 * library alone are in `test/modules/kv/raft/bugs.test.ts`.
 */
export const BUGS: Record<string, Bug> = {
  'a vote is not written': {
    breaks: /^Violation: A vote outlives its voter/,
    plant: () => {
      const { append } = RangeLog.prototype
      return replace(
        RangeLog.prototype,
        'append',
        function (this: RangeLog, entries: Entry[], state: HardState | null) {
          return append.call(this, entries, state === null ? null : { ...state, vote: null })
        },
      )
    },
  },
  'a vote is given before it is on disk': {
    breaks: /^Violation: A vote outlives its voter/,
    plant: () => sendWithoutWaiting('vote-answer'),
  },
  'appends are answered before they are on disk': {
    breaks: /^Violation: Durable before it is answered/,
    plant: () => sendWithoutWaiting('append-answer'),
  },
  'batches are not synced': {
    breaks: /^Violation: (Leader completeness|Linearizability)/,
    plant: () => {
      const { write } = SimulatedEngine.prototype
      return replace(SimulatedEngine.prototype, 'write', function (this: SimulatedEngine, batch: Batch) {
        return write.call(this, { ...batch, sync: false })
      })
    },
    where: { voters: 3, meanMs: { crash: 1_000, 'power loss': 3_000 } },
  },
  'a single replica counts as a quorum': {
    breaks: /^Violation: Committed is durable/,
    plant: () =>
      replace(Quorum.prototype, 'agreed', function (this: Quorum, numberOf: (id: number) => number) {
        return Math.max(...[1, 2, 3, 4, 5, 6, 7].map(numberOf))
      }),
    where: { voters: 3 },
  },
  'a follower applies uncommitted entries': {
    breaks: /^Violation: No leader has committed/,
    plant: () => {
      const { extend } = RaftLog.prototype
      return replace(RaftLog.prototype, 'extend', function (this: RaftLog, previous: number, entries: Entry[]) {
        const last = extend.call(this, previous, entries)
        this.commitTo(last)
        return last
      })
    },
    where: { voters: 3 },
  },
  'a leader serves reads without confirming its leadership': {
    breaks: /^Violation: Linearizability/,
    plant: () => {
      const { read } = Replica.prototype
      return replace(Replica.prototype, 'read', function (this: Replica, run: Parameters<typeof read>[0]) {
        return this.group.leads || read.call(this, run)
      })
    },
    where: {
      // A long election timeout keeps the isolated leader in office long after the others have replaced it.
      stores: 3,
      voters: 3,
      electionTicks: 40,
      splits: [],
      clients: 4,
      delayMsMax: 20,
      durationMs: 15_000,
      meanMs: { 'deserted leader': 2_000 },
    },
  },
  'the applied index is not written atomically with its data': {
    breaks: /^Violation: Linearizability/,
    plant: () => {
      const { write } = SimulatedEngine.prototype
      return replace(SimulatedEngine.prototype, 'write', function (this: SimulatedEngine, { writes, sync }: Batch) {
        const data = writes.filter(({ family }) => family === SERVICE)
        const records = writes.filter(({ family }) => family !== SERVICE)
        void write.call(this, { writes: records, sync })
        return write.call(this, { writes: data, sync })
      })
    },
    where: { stores: 3, voters: 1, clients: 4, delayMsMax: 2, meanMs: { crash: 500, 'slow disk': 400 } },
  },
  'a snapshot omits the client sessions': {
    breaks: /^Violation: State machine safety/,
    plant: () => {
      const { next } = SnapshotReceiver.prototype
      return replace(SnapshotReceiver.prototype, 'next', function (this: SnapshotReceiver, nowMs: number) {
        const batch = next.call(this, nowMs)
        if (batch === null) return null
        const writes = batch.writes.filter(
          ({ family, write }) => family !== 'meta' || write.type !== 'put' || recordOf(write.key, SERVICE).kind !== 's',
        )
        return { ...batch, writes }
      })
    },
    where: MANY_CHANGES,
  },
  'a split does not copy the client sessions': {
    breaks: /^Violation: (Linearizability|Timed work)/,
    plant: () => replace(ClientSessions.prototype, 'copyTo', () => {}),
    where: MANY_SPLITS,
  },
  'a duplicate is applied again': {
    breaks: /^Violation: Linearizability/,
    plant: () => {
      const { admit } = ClientSessions.prototype
      return replace(
        ClientSessions.prototype,
        'admit',
        function (this: ClientSessions, run: Run, ...rest: [number, never[]]) {
          const admission = admit.call(this, run, ...rest)
          return admission.error === null ? { ...admission, repeated: 0 } : admission
        },
      )
    },
    where: { clientDatagrams: true, duplicatePercent: 8 },
  },
  'a replica id is reused': {
    breaks: /^Violation: Replica ids are never used twice/,
    plant: () => {
      const { configured } = RaftGroup.prototype
      return replace(RaftGroup.prototype, 'configured', function (this: RaftGroup, config: ConfState) {
        configured.call(this, config)
        const { voters, outgoing, learners, learnersNext } = config
        this.nextReplica = Math.max(...voters, ...outgoing, ...learners, ...learnersNext) + 1
      })
    },
    where: MANY_CHANGES,
  },
  'a removed replica is not destroyed': {
    breaks: /^Violation: All replicas become the same/,
    plant: () => replace(ReplicaSet.prototype, 'remove', () => {}),
    where: MANY_CHANGES,
  },
  'the log is compacted past the persisted state': {
    breaks: /^InvariantError: The log has no entries/,
    plant: () =>
      replace(RaftGroup.prototype, 'neededFrom', function (this: RaftGroup) {
        return this.log.lastIndex()
      }),
    where: { voters: 3, logBytes: 1_000, meanMs: { crash: 1_500, 'slow disk': 1_500, 'hung disk': 2_000 } },
  },
}
