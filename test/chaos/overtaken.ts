import type { Overtaken, Way } from '../durability/checker.ts'
import type { Logbook } from './logbook.ts'
import { describeDeed } from './plan.ts'

/** A CONNECT waits so long for what its client published on another node, and no longer: src/mqtt/registry. */
const WAIT_MS = 1_500
/** So long after a fault nodes may not know yet of each other's connections. */
const BLIND_MS = 5_000

/**
 * Whether a subscriber without a session may see it, or anybody of a message that was refused. Within one node never. Where the publisher has moved, only if the new
 * node has waited as long as it does, or could not know of the old connection.
 */
export function mayOvertake({ late, later }: Overtaken, logbook: Logbook): boolean {
  // What was sent twice may have come by either node.
  return (later.ways ?? []).some((to) => {
    if (!late.ways?.some(({ node }) => node !== to.node)) return false
    if (to.acceptedMs - to.dialledMs >= WAIT_MS) return true
    return logbook.between(to.dialledMs - BLIND_MS, to.acceptedMs).some(({ deed }) => deed.kind !== 'slow')
  })
}

/** Where a message went that came too late, and the one that overtook it, and what was wrong meanwhile. */
export function describeOvertaken({ late, delivery, later }: Overtaken, logbook: Logbook): string {
  const came = `came to ${delivery.node ?? '-'} at ${ms(delivery.atMs)}`
  const faults = logbook.between(late.sentMs, delivery.atMs).map(({ deed, fromMs, toMs }) => {
    return `${describeDeed(deed)} from ${ms(fromMs)} to ${ms(toMs)}`
  })
  const wrong = faults.length === 0 ? 'nothing was wrong meanwhile' : `meanwhile: ${faults.join(', ')}`
  return `sent ${ways(late.ways)}, the later one ${ways(later.ways)}; ${came}; ${wrong}`
}

function ways(given: readonly Way[] = []): string {
  return given
    .map(({ node, dialledMs, acceptedMs }) => `to ${node} (CONNECT ${ms(dialledMs)}, CONNACK ${ms(acceptedMs)})`)
    .join(' and ')
}

function ms(value: number): string {
  return `${value.toFixed(0)} ms`
}
