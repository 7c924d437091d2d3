import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Round } from '../plan.ts'

const KINDS = ['hang', 'stop', 'restart'] as const
/** An outage starts this long before its node is killed, so that messages are queued and in flight at the kill. */
const LEAD_MS = 700

/** A failure of the other side of all connectors. A `restart` is a `stop` that ends immediately. */
export interface Outage {
  kind: (typeof KINDS)[number]
  /** Start time, relative to the start of the round. */
  atMs: number
  forMs: number
}

/**
 * Plans an outage around each kill of a node, unless the previous outage is still active. The kinds take turns. An outage ends
 * before or after the node returns, at random.
 */
export function planOutages(seed: number, round: number, faults: Round): Outage[] {
  const random = seededRandom(Math.imul(seed, 104_729) + round)
  const outages: Outage[] = []
  for (const fault of faults) {
    const last = outages.at(-1)
    const atMs = Math.max(0, fault.atMs - LEAD_MS)
    if (fault.deed.kind !== 'kill' || (last !== undefined && atMs < last.atMs + last.forMs)) continue
    const kind = KINDS[(round + outages.length) % KINDS.length]!
    const forMs = LEAD_MS + 200 + random.below(fault.forMs + 1_000)
    outages.push(kind === 'restart' ? { kind, atMs: fault.atMs, forMs: 0 } : { kind, atMs, forMs })
  }
  return outages
}

export function describeOutage({ kind, atMs, forMs }: Outage): string {
  return `${(atMs / 1_000).toFixed(1)} s, for ${(forMs / 1_000).toFixed(1)} s: ${kind} the connectors' targets`
}
