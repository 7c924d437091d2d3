import type { BrokerError } from '../../base/errors.ts'
import type { BatchCallback, CommandBatch } from '../client/transport.ts'
import type { Entry } from '../raft/index.ts'
import type { RangeDescriptor, Reader } from '../range/coprocessor.ts'
import type { MergeState } from '../range/merge.ts'
import type { RaftGroup } from './replica/raft-group.ts'

/** The view of a replica that lease grantors and holders get; see `kv/lease`. */
export interface WatchedReplica {
  readonly id: string
  readonly group: RaftGroup
  readonly range: {
    /** The descriptor that clients currently see. */
    readonly descriptor: RangeDescriptor
    /** The descriptor as of the last applied entry. */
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
   * Proposes one command to this replica's own log. It fails if the replica does not lead, and is never sent to another
   * leader, so it is either committed before the first entry of any later term or not at all.
   */
  propose(command: unknown, done: (error: Error | null) => void): void
}

/**
 * A held-back response to commands that are committed and applied. Exactly one of the two methods must be called, once.
 */
export interface HeldResponse {
  release(): void
  /** Fails the request. The client will retry it, so its commands must be idempotent. */
  giveUp(error: BrokerError): void
}

/** Receives one replica's Raft events, in order and before any later message is processed. */
export interface ReplicaWatcher {
  /** The leader may have changed, or this leader has committed its first entry. The group has the current state. */
  ledBy(): void
  /** An entry was committed. No message with the new commit index has been sent yet. */
  committed?(entry: Entry): void
  /** `child` was split off, and its local replica is already being watched. Called before {@link applied}. */
  split?(child: RangeDescriptor): void
  /** `right` was merged into this range, and its local replica was closed. Called before {@link applied}. */
  merged?(right: RangeDescriptor): void
  /** The service's observer has been notified of all entries up to `index`. */
  applied(index: number): void
  /** Takes control of when the responses for entry `index` are sent. If omitted, they are sent immediately. */
  answers?(index: number, held: HeldResponse): void
  /** The replica was closed. */
  closed(): void
}

/** Creates the watcher for each replica of a service when that replica opens. */
export type WatchReplicas = (replica: WatchedReplica) => ReplicaWatcher

interface ServedReplica<Command> extends Pick<WatchedReplica, 'id' | 'group' | 'range'> {
  enqueue(batch: CommandBatch<Command>, answer: BatchCallback<unknown>): BrokerError | null
}

/** Wraps a replica for its watcher. `wake` schedules the replica in the store loop. */
export function watched<Command>(replica: ServedReplica<Command>, wake: () => void): WatchedReplica {
  const { id, group, range } = replica
  const confirm: WatchedReplica['confirm'] = (done) => {
    if (!group.leads) return done(false)
    if (group.singleVoter && group.established) return done(true)
    group.submit({ type: 'read' }, ({ type }) => done(type === 'granted' && group.leads))
    wake()
  }
  const propose: WatchedReplica['propose'] = (command, done) => {
    const run = { stream: '', previous: 0, first: 0, count: 1, answered: 0 }
    const epochVersion = range.latest.epoch.version
    const batch = { range: id, epochVersion, run, keys: [], commands: [command as Command], bytes: 0, early: false }
    const error = replica.enqueue(batch, done)
    if (error === null) wake()
    else done(error)
  }
  return { id, group, range, confirm, propose }
}
