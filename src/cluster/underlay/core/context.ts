import type { Random } from '../../../base/time/clock.ts'
import type { BroadcastQueue } from './broadcast-queue.ts'
import type { UnderlayCounters } from './counters.ts'
import type { LocalHealth } from './local-health.ts'
import type { SwimOptions } from './options.ts'
import type { Outbox } from './outbox.ts'

/** State shared by the components of one SWIM instance. */
export interface Context {
  readonly options: SwimOptions
  readonly random: Random
  readonly outbox: Outbox
  readonly gossip: BroadcastQueue
  readonly health: LocalHealth
  readonly counters: UnderlayCounters
}
