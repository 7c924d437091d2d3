import { compareBytes } from '../engine/bytes.ts'
import type { ClusterView } from './cluster-view.ts'
import type { RangeView } from './contract.ts'
import { isMergeable } from './merge-pairs.ts'
import { membershipStep, responsibleBalancer, type Step } from './replica-balancer.ts'

/** Splits a range at one of the keys that the balancer rule `preSplit` lists or a plugin supplies. */
export function preSplitStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.ready(range) || !view.hasTargetReplicas(range)) return null
  const key = view.service(range).preSplit.find((candidate) => isInside(range, candidate))
  if (key === undefined || !view.takeRange(range.descriptor.service)) return null
  const isRule = view.rules.services[range.descriptor.service]?.preSplit?.includes(key)
  const source = isRule ? 'the balancer policy preSplit' : 'the split points plugin'
  return { action: { type: 'split', key }, reason: `splitting at key ${formatKey(key)}, as ${source} requires` }
}

/** Splits a range that is too large at its middle key. */
export function sizeSplitStep(view: ClusterView, range: RangeView): Step | null {
  const { splitBytes } = view.service(range)
  const key = range.middleKey
  if (range.sizeBytes <= splitBytes || !maySplit(view, range, key)) return null
  const reason = `splitting because its size of ${megabytes(range.sizeBytes)} exceeds ${megabytes(splitBytes)}`
  return { action: { type: 'split', key }, reason }
}

/**
 * Two ranges can merge only if their replicas are on the same stores. To prepare a range for merging into its left
 * neighbour, this plans the move of one of its replicas to a store that the neighbour uses.
 */
export function colocateStep(view: ClusterView, range: RangeView): Step | null {
  const step = responsibleBalancer(view, range) === 'merge' ? membershipStep(view, range) : null
  if (step === null) return null
  return { ...step, reason: `preparing to merge into range ${view.mergeTarget(range)!.descriptor.id}: ${step.reason}` }
}

/** Merges a range with its right neighbour, if they are small, have little load and have the same replicas. */
export function mergeStep(view: ClusterView, range: RangeView, right: RangeView | undefined): Step | null {
  if (right === undefined || !view.isStable(range) || !view.isStable(right)) return null
  if (!isMergeable(view, range, right) || membersOf(range) !== membersOf(right)) return null
  // Do not plan a merge unless all replicas of both ranges are caught up. A merge needs every replica, and would
  // otherwise time out.
  if (![range, right].every((side) => side.descriptor.replicas.every(({ store }) => view.caughtUp(side, store))))
    return null
  const bytes = range.sizeBytes + right.sizeBytes
  const load = range.writeLoad + range.queryLoad + right.writeLoad + right.queryLoad
  const reason = `merging with its right neighbour: together ${megabytes(bytes)} and ${Math.round(load)} requests per second`
  return { action: { type: 'merge', right: right.descriptor.id }, reason }
}

/** True if the range may be split at `key` now. It then counts the new range against `rangesMax`. */
export function maySplit(
  view: ClusterView,
  range: RangeView,
  key: Uint8Array | null,
  coolDownMs?: number,
): key is Uint8Array {
  const { service } = range.descriptor
  return key !== null && view.isStable(range, coolDownMs) && isInside(range, key) && view.takeRange(service)
}

/** True if the key is strictly inside the range, so that neither side of a split is empty. */
function isInside(range: RangeView, key: Uint8Array): boolean {
  const { start, end } = range.descriptor
  if (key.length === 0 || (start !== undefined && compareBytes(key, start) <= 0)) return false
  return end === undefined || compareBytes(key, end) < 0
}

function membersOf(range: RangeView): string {
  return range.descriptor.replicas
    .map(({ store, role }) => `${store} ${role}`)
    .sort()
    .join()
}

function megabytes(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(1)} MiB`
}

/** Formats a key for display: printable ASCII as is, other bytes in hexadecimal. */
function formatKey(key: Uint8Array): string {
  let text = ''
  for (const byte of key)
    text += byte >= 32 && byte < 127 ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, '0')}`
  return `"${text}"`
}
