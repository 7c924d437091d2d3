import { ALL_GATES } from '../../src/cluster/feature-gates.ts'

/** The last gate that each release added. Two releases call themselves 0.2.0. */
const LAST_GATES = {
  '0.1.0': 'short-logs',
  '0.2.0-early': 'connectors',
  '0.2.0-late': 'streams',
  '0.3.0': 'will-sender',
  '0.4.0': 'member-profiles',
  '0.5.0': 'withdrawn-commands',
  '0.6.0': 'tenant-lifecycle',
  '0.7.0': 'retained-order',
  '0.8.0': 'publisher-queues',
  '0.9.0': ALL_GATES.at(-1)!,
} as const

export type GateRelease = keyof typeof LAST_GATES

/** The releases, oldest first. The last one is not released yet. */
export const GATE_RELEASES = Object.keys(LAST_GATES) as GateRelease[]

/** Returns the gates that the nodes of a release declare. */
export function gatesOfRelease(release: GateRelease): (typeof ALL_GATES)[number][] {
  return ALL_GATES.slice(0, ALL_GATES.indexOf(LAST_GATES[release]) + 1)
}
