import type { Logger } from '../../../base/logging.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { Engine } from '../../engine/engine.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { RepairPort } from '../lifecycle/repair-port.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { PacketOutbox } from '../transport/outbox.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { ScrubBudget } from './budget.ts'

/** The parts of a store that the scrub and the checksum vote use. */
export interface ScrubContext {
  readonly storeId: string
  readonly engine: Engine
  readonly clock: Clock
  readonly log: Logger
  readonly outbox: PacketOutbox
  readonly batches: { readonly writing: boolean; readonly pending: boolean; readonly writeBatch: WriteBatch }
  readonly scrubBudget: ScrubBudget
  readonly repair: RepairPort | undefined
  isCache(store: string): boolean
  outvoted(range: string): void
}

export interface ScrubbedReplica {
  readonly range: ErasedRange
  readonly group: RaftGroup
  readonly persistedAppliedIndex: number
}
