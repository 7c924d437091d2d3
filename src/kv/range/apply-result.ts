import type { BrokerError } from '../../base/errors.ts'
import type { Write } from '../engine/engine.ts'
import type { LOST, Streams } from './client-sessions.ts'
import type { RangeDescriptor } from './coprocessor.ts'
import type { MergeState } from './merge.ts'
import type { AppliedState } from './schema.ts'

/** What became of one run of an entry. */
export interface RunOutcome<Response> {
  error: BrokerError | null
  /** One for each command. */
  responses: readonly (Response | typeof LOST)[]
}

/** All effects of one entry, for the host to perform in the order of the fields. */
export interface Outcome<Response, Effect> {
  index: number
  nowMs: number
  /** As of this entry: when it is shown, others may have changed it. */
  descriptor: RangeDescriptor
  /** To the service's family and to `meta`, in one batch. */
  writes: readonly Write[]
  metaWrites: Write[]
  /** For the observer, once the writes are readable. */
  effects: readonly Effect[]
  /** One for each run, in order: answered last. */
  runs: RunOutcome<Response>[]
  /** Why an entry that carries no commands changed nothing. */
  error: BrokerError | null
  /** The child, where the entry was a split. */
  child: RangeChild | null
  /** Its part in a merge, where the entry has changed that. */
  merge: MergeState | null
  /** The right range, where the entry was a merge's commit. */
  merged: RangeDescriptor | null
}

export interface RangeChild {
  descriptor: RangeDescriptor
  applied: AppliedState
  streams: Streams
}
