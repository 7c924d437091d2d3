import type { NodeFacts, Notice, PortCheck } from '../../rpc/generated/doctor.ts'

export const NODE_STATES = ['checked', 'stopped', 'unreachable', 'older-release'] as const
export const SEVERITIES = ['error', 'warning'] as const
/** Maximum names or addresses that a message lists. */
const LISTED_MAX = 6

export interface ExaminedNode {
  id: string
  name: string
  /** The advertised gossip address. */
  address: string
  version: string
  state: (typeof NODE_STATES)[number]
  /** Why the node is not checked, or null if it is. */
  error: string | null
  /** How far its wall clock is at least ahead of the reporting node's, in ms. Negative if it is behind. */
  clockAheadMs: number
  facts: NodeFacts | null
}

export interface Finding {
  severity: (typeof SEVERITIES)[number]
  /** The subject, such as `network`, or the part of a health reason. */
  check: string
  /** The names of the affected nodes. */
  nodes: string[]
  /** What is wrong, and what to do. */
  message: string
  /** What the affected nodes report themselves, probably for the same cause. */
  related: string[]
}

export interface DoctorReport {
  findings: Finding[]
  nodes: Omit<ExaminedNode, 'facts'>[]
  ports: (Omit<PortCheck, 'id' | 'seedName'> & { from: string })[]
}

export function finding(severity: Finding['severity'], check: string, nodes: string[], message: string): Finding {
  return { severity, check, nodes: distinct(nodes), message, related: [] }
}

export function warning(part: string, message: string): Notice {
  return { isError: false, part, message }
}

export function distinct(texts: readonly string[]): string[] {
  return [...new Set(texts)].sort()
}

export function listed(texts: readonly string[]): string {
  const all = distinct(texts)
  return all.slice(0, LISTED_MAX).join(', ') + (all.length > LISTED_MAX ? ` and ${all.length - LISTED_MAX} more` : '')
}

/** Groups the items whose keys are equal as JSON, in the order of their first items. */
export function groupsOf<Item>(items: readonly Item[], keyOf: (item: Item) => unknown): [Item, ...Item[]][] {
  const groups = new Map<string, [Item, ...Item[]]>()
  for (const item of items) {
    const key = JSON.stringify(keyOf(item))
    if (groups.has(key)) groups.get(key)!.push(item)
    else groups.set(key, [item])
  }
  return [...groups.values()]
}
