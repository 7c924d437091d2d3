import type { ConnectionRecord, Overtaken } from '../durability/checker.ts'
import type { FaultLog } from './fault-log.ts'
import { describeFaultAction, type FaultAction, isOverload, nodeName } from './plan.ts'

/**
 * The longest that a CONNECT waits for its client's earlier publishes on another node: see src/mqtt/client-registry.
 */
const WAIT_MS = 1_500
/** For this long after a fault, nodes may not know of each other's connections yet. */
const BLIND_MS = 5_000

/**
 * Whether ./README.md allows this reordering, for a clean subscriber or for a refused message. The publisher must have
 * moved to another node, and one of two things must hold:
 * - its CONNECT waited the full 1.5 s for the old node's messages; or
 * - a fault around the time of the CONNECT cut the old node off from another node, or stopped the subscriber's node.
 */
export function mayOvertake({ late, later, delivery }: Overtaken, faultLog: FaultLog): boolean {
  // A message that was sent twice may have arrived through either node.
  return (later.ways ?? []).some((to) => {
    const oldNodes = (late.ways ?? []).map(({ node }) => node).filter((node) => node !== to.node)
    if (oldNodes.length === 0) return false
    if (to.acceptedMs - to.dialledMs >= WAIT_MS) return true
    return faultLog
      .between(to.dialledMs - BLIND_MS, to.acceptedMs)
      .some(({ deed }) => oldNodes.some((node) => delays(deed, node, delivery.node)))
  })
}

/** Whether the fault can both hide the old connection from the new node and hold back the messages of `oldNode`. */
function delays(deed: FaultAction, oldNode: string, subscriberNode: string | undefined): boolean {
  if (deed.kind === 'slow' || isOverload(deed)) return false
  if (deed.kind === 'cut')
    return deed.ways.some(({ from, to }) => nodeName(from) === oldNode || nodeName(to) === oldNode)
  const stopped = deed.nodes.map(nodeName)
  return stopped.includes(oldNode) || (deed.kind === 'stop' && stopped.some((node) => node === subscriberNode))
}

/** Describes the paths of the late message and of the one that overtook it, and the faults that were active. */
export function describeOvertaken({ late, delivery, later }: Overtaken, faultLog: FaultLog): string {
  const came = `came to ${delivery.node ?? '-'} at ${ms(delivery.atMs)}`
  const faults = faultLog.between(late.sentMs, delivery.atMs).map(({ deed, fromMs, toMs }) => {
    return `${describeFaultAction(deed)} from ${ms(fromMs)} to ${ms(toMs)}`
  })
  const wrong = faults.length === 0 ? 'no fault was active' : `meanwhile: ${faults.join(', ')}`
  return `sent ${ways(late.ways)}, the later one ${ways(later.ways)}; ${came}; ${wrong}`
}

function ways(given: readonly ConnectionRecord[] = []): string {
  return given
    .map(({ node, dialledMs, acceptedMs }) => `to ${node} (CONNECT ${ms(dialledMs)}, CONNACK ${ms(acceptedMs)})`)
    .join(' and ')
}

function ms(value: number): string {
  return `${value.toFixed(0)} ms`
}
