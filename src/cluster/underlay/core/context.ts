import type { Random } from '../../../base/clock.ts'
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

/** Returns up to `count` distinct random elements, by a partial Fisher-Yates shuffle. Reorders `from` in place. */
export function choose<T>(from: T[], count: number, random: Random): T[] {
  const chosen = Math.min(count, from.length)
  for (let i = 0; i < chosen; i++) {
    const j = i + random.below(from.length - i)
    const swapped = from[i]!
    from[i] = from[j]!
    from[j] = swapped
  }
  return from.slice(0, chosen)
}
