import type { BrokerError } from '../../base/errors.ts'
import type { BatchAnswer, CommandBatch } from '../client/transport.ts'
import type { Entry } from '../raft/index.ts'
import type { RangeDescriptor, Reader } from '../range/coprocessor.ts'
import type { MergeState } from '../range/merge.ts'
import type { Group } from './replica/raft-group.ts'

/** A replica of a served range, as those see it who give out or hold leases by what its group says: see `kv/lease`. */
export interface WatchedReplica {
  readonly id: string
  readonly group: Group
  readonly range: {
    /** As shown. */
    readonly descriptor: RangeDescriptor
    /** As applied. */
    readonly latest: RangeDescriptor
    readonly halted: string | null
    readonly reader: Reader
    readonly merge: MergeState
    readonly applied: { readonly index: number }
  }
  /**
   * Of a leader: asks a majority whether it still is. True: one says so by a heartbeat that was sent after this call. It
   * may be told before this returns.
   */
  confirm(done: (leads: boolean) => void): void
  /**
   * Proposes one command to this replica's own log. It fails if the replica does not lead, and is never sent to another
   * leader, so it is either committed before the first entry of any later term or not at all.
   */
  propose(command: unknown, done: (error: Error | null) => void): void
}

/** The answer to commands that are committed, and shown. One of the two is called, once. */
export interface HeldAnswer {
  release(): void
  /** Whoever asked sends it again: what it asked for must be such that a second time does no harm. */
  giveUp(error: BrokerError): void
}

/** Hears of one replica what its group says, in that order, and before any later message is read. */
export interface ReplicaWatcher {
  /** Who leads may have changed, or the leader is established by now: see the group. */
  ledBy(): void
  /** The group handed the entry out as committed; no message that tells so has left. */
  committed?(entry: Entry): void
  /** `child` is a range of its own from here on, and its replica here is watched. Before {@link applied}. */
  split?(child: RangeDescriptor): void
  /** `right` is a part of this range from here on; its replica here was closed. Before {@link applied}. */
  merged?(right: RangeDescriptor): void
  /** All up to `index` is shown to the service's observer. */
  applied(index: number): void
  /** Says when the answer to the commands of entry `index` may go out. Absent = at once. */
  answers?(index: number, held: HeldAnswer): void
  /** The replica is not served any more. */
  closed(): void
}

/** Called for each replica of a service that is served from now on. */
export type WatchReplicas = (replica: WatchedReplica) => ReplicaWatcher

interface ServedReplica<Command> extends Pick<WatchedReplica, 'id' | 'group' | 'range'> {
  enqueue(batch: CommandBatch<Command>, answer: BatchAnswer<unknown>): BrokerError | null
}

/** `wake`: it has something to say to its group. */
export function watched<Command>(replica: ServedReplica<Command>, wake: () => void): WatchedReplica {
  const { id, group, range } = replica
  const confirm: WatchedReplica['confirm'] = (done) => {
    if (!group.leads) return done(false)
    if (group.sole && group.established) return done(true)
    group.ask({ type: 'read' }, ({ type }) => done(type === 'granted' && group.leads))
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
