/**
 * The rules that let this balancer run beside those of older releases.
 *
 * Moves of replicas cannot simply wait for the end of an upgrade. An older node plans for the whole cluster, and relies
 * on the other leaders to do their part. If they do not, it can add and remove the same learner forever.
 */

import type { Gate } from '../../cluster/feature-gates.ts'
import type { Rules } from './rules.ts'

/** What changes while a feature gate is closed. A later row overrides an earlier one. */
const WHILE_CLOSED: readonly (readonly [Gate, Partial<Rules>])[] = [
  ['home-copyset', { hasHome: false, postponed: ['load-split', 'leader-spread'] }],
  ['cpu-balancing', { countsMetaRange: true, mergesBusyRanges: false }],
  ['load-balancing', { spreadLoad: 0, postponed: ['load-split', 'leader-spread', 'merge'] }],
]

export function besideOlderReleases(rules: Rules, gates: { isOpen(gate: Gate): boolean }): Rules {
  return Object.assign({}, rules, ...WHILE_CLOSED.map(([gate, older]) => (gates.isOpen(gate) ? {} : older)))
}
