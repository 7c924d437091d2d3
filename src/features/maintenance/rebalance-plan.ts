/**
 * Plans a rebalance: how many clients each node redirects, and to which nodes. The functions are pure, so all nodes
 * derive the same plan from the same connection counts.
 */
import type { NodeId } from '../../domain/ids.ts'
import type { RedirectRequest } from '../../mqtt/index.ts'

/** A node that serves MQTT clients, with its connection count, as input for a rebalancing plan. */
export interface NodeLoad {
  id: NodeId
  name: string
  connections: number
  /** The Server Reference that redirects MQTT 5 clients to this node, or null if none is configured. */
  reference: string | null
}

/**
 * The number of connections that one node must shed in a rebalance, and the nodes to redirect them to. The caller
 * chooses the rate.
 */
export interface Move extends Omit<RedirectRequest, 'perSecond'> {
  from: NodeId
}

/**
 * Plans how to even out the nodes' connection counts. A node is overloaded if it exceeds the mean by more than
 * `spreadPercent` percent, and then sheds its connections above the mean. Those clients are redirected to the nodes
 * below the mean, in proportion to how far below it each node is.
 */
export function planMoves(nodes: readonly NodeLoad[], spreadPercent: number): Move[] {
  const total = nodes.reduce((sum, { connections }) => sum + connections, 0)
  const mean = total / nodes.length
  const keep = Math.ceil(mean)
  const above = nodes.filter(({ connections }) => connections > mean * (1 + spreadPercent / 100) && connections > keep)
  const lacks = nodes
    .map(({ reference, connections }) => ({ reference, lack: Math.max(0, mean - connections) }))
    .filter(({ lack }) => lack > 0)
  const lacking = lacks.reduce((sum, { lack }) => sum + lack, 0)
  return above.map(({ id, connections }) => {
    const count = connections - keep
    const to = lacks
      .map(({ reference, lack }) => ({ reference, count: Math.round((count * lack) / lacking) }))
      .filter((share): share is { reference: string; count: number } => share.reference !== null && share.count > 0)
    return { from: id, count, keep, to }
  })
}

/**
 * Plans where to redirect all clients of the node `from`, so that the other nodes end up with similar numbers of
 * connections. Returns null if there is no other node.
 */
export function planDrainTargets(nodes: readonly NodeLoad[], from: NodeId): RedirectRequest['to'] | null {
  const others = nodes.filter(({ id }) => id !== from)
  if (others.length === 0) return null
  const mean = nodes.reduce((sum, { connections }) => sum + connections, 0) / others.length
  return others.flatMap(({ reference, connections }) => {
    // Even a node that already has more connections than the mean gets a count of at least 1. This keeps it available
    // as a redirect target for clients that connect to the draining node later.
    return reference === null ? [] : [{ reference, count: Math.max(1, Math.round(mean - connections)) }]
  })
}

/** The interval between the checks of automatic rebalancing. */
export const REBALANCE_CHECK_MS = 15_000
const CHECK_MS_MAX = 3_600_000

/**
 * Returns the delay before the next automatic check for unevenly spread connections. The delay doubles if this node's
 * excess connections have not halved since the previous check. This backs off when rebalancing has no effect, as with
 * clients that know only one address and reconnect to the same node.
 * @param before the node's excess connections at the previous check
 */
export function nextCheckMs(before: number, now: number, waitedMs: number): number {
  return now > 0 && before > 0 && now > before / 2 ? Math.min(waitedMs * 2, CHECK_MS_MAX) : REBALANCE_CHECK_MS
}
