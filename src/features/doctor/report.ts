import type { Static } from '@sinclair/typebox'
import type { NodeFacts, Notice, PortCheck } from '../../rpc/generated/doctor.ts'
import type { REPORT } from './schemas.ts'

export const SEVERITIES = ['error', 'warning'] as const
/** Maximum names or addresses that a message lists. */
const LISTED_MAX = 6

export type ExaminedNode = DoctorReport['nodes'][number] & { facts: NodeFacts | null }

export type Finding = DoctorReport['findings'][number]

export interface DoctorReport extends Static<typeof REPORT> {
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
