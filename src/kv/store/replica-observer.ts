import type { BrokerError } from '../../base/errors.ts'
import type { BatchCallback, CommandBatch } from '../client/transport.ts'
import type { RangeDescriptor, Reader } from '../range/coprocessor.ts'
import type { MergeState } from '../range/merge.ts'
import type { RaftGroup } from './replica/raft-group.ts'
import type { ReplicaHandle } from './replica/replica-handle.ts'
import type { ReplicaWatcher } from './replica/watcher.ts'
import type { StoreContext } from './store-context.ts'
import type { StoreHeartbeats } from './store-heartbeats.ts'

/**
 * A restricted view of a Raft replica, for code that observes the replica but does not run it, such as the code in
 * `kv/lease`.
 */
export interface WatchedReplica {
  readonly id: string
  readonly group: RaftGroup
  readonly heartbeats: Pick<StoreHeartbeats, 'confirmAll' | 'uniqueNumber'>
  readonly range: {
    /** The range descriptor that clients currently see. */
    readonly descriptor: RangeDescriptor
    /** The range descriptor as of the last applied log entry. */
    readonly latest: RangeDescriptor
    readonly halted: string | null
    readonly reader: Reader
    readonly merge: MergeState
    readonly applied: { readonly index: number }
  }
  /**
   * Confirms with a quorum that this replica is still the leader. `done` gets true if a quorum acknowledged a heartbeat
   * sent after this call. It may be called synchronously.
   */
  confirm(done: (leads: boolean) => void): void
  /**
   * Proposes one command to this replica's own log, and fails if this replica is not the leader. The command is never
   * forwarded to another leader. If it commits at all, it therefore commits before the first entry of any later term.
   */
  propose(command: unknown, done: (error: Error | null) => void): void
  /** Has the store check whether the replica can propose its queued commands. */
  wake(): void
}

/** Creates an observer of Raft events for each replica of a key space, when that replica opens. */
export type WatchReplicas = (replica: WatchedReplica) => ReplicaWatcher

interface ServedReplica extends ReplicaHandle {
  readonly range: WatchedReplica['range']
  enqueue(batch: CommandBatch<unknown>, answer: BatchCallback<unknown>): BrokerError | null
}

/** Returns a restricted view of a Raft replica, for code that observes the replica's events but does not run it. */
export function watched(replica: ServedReplica, { runQueue, heartbeats }: StoreContext): WatchedReplica {
  const { id, group, range } = replica
  const confirm: WatchedReplica['confirm'] = (done) => heartbeats.confirm(replica, done)
  const propose: WatchedReplica['propose'] = (command, done) => {
    const run = { stream: '', previous: 0, first: 0, count: 1, answered: 0 }
    const epochVersion = range.latest.epoch.version
    const batch = { range: id, epochVersion, run, keys: [], commands: [command], bytes: 0, early: false }
    const error = replica.enqueue(batch, done)
    if (error === null) runQueue.wake(replica)
    else done(error)
  }
  return { id, group, heartbeats, range, confirm, propose, wake: () => runQueue.wake(replica) }
}
