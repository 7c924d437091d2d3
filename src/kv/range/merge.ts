import { listOf, STRICT_TEXT, struct, VARINT, type ValueOf } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareBytes } from '../engine/bytes.ts'
import type { RangeDescriptor } from './coprocessor.ts'
import type { MergeEntry } from './entry.ts'
import { createEntryReader, createEntryWriter } from './wire.ts'

/**
 * A range's replicated state in a merge, in which a range (left) absorbs its right-hand neighbour (right). Log entries,
 * named in backticks, change the state:
 *
 *   left:  none -> taking        the merge begins
 *          taking -> none        `merge-commit`: the left range now owns the right range's keys
 *          taking -> cancelled   `merge-cancel`: the merge is abandoned
 *          cancelled -> none     `merge-end`: the left range forgets the attempt
 *   right: none -> frozen        `freeze`: the right range stops serving
 *          frozen -> removed     the left range's `merge-commit`
 *          frozen -> none        `thaw`: it serves again, and the version of its key boundaries increases
 *
 * Only the left range's log decides the outcome: a commit takes effect only if the attempt has not been cancelled or
 * ended there. The right range is thawed only after the left range has logged the cancellation. The left range forgets
 * the attempt only after the right range's version has increased, so a delayed message cannot freeze it again.
 */
export interface MergeState {
  taking: MergeAttempt | null
  frozen: Frozen | null
}

/** A range's record of its attempt to merge with its right-hand neighbour by absorbing that range's keys. */
export type MergeAttempt = ValueOf<typeof ATTEMPT> & { cancelled: boolean }
const ATTEMPT = struct({
  right: STRICT_TEXT,
  /**
   * The version that the right-hand range's key boundaries have in this merge attempt. Two attempts to merge the same
   * pair of ranges are distinguished by this number.
   */
  version: VARINT,
  /** The stores that hold the replicas of the two ranges being merged. */
  stores: listOf(STRICT_TEXT),
})

/**
 * The state of a range that has stopped serving (is frozen) so that it can be merged. `index` is the log entry that
 * froze it. Later entries have no effect, except a `thaw` entry, which undoes the freeze.
 */
export type Frozen = ValueOf<typeof FROZEN>
const FROZEN = struct({ left: STRICT_TEXT, index: VARINT })

export const isMerging = ({ taking, frozen }: MergeState): boolean => taking !== null || frozen !== null

export const NO_MERGE: MergeState = { taking: null, frozen: null }

const FORMAT = 1

export function encodeMergeState({ taking, frozen }: MergeState): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(FORMAT)
  writer.u8((taking === null ? 0 : 1) | (frozen === null ? 0 : 2) | (taking?.cancelled ? 4 : 0))
  if (taking !== null) ATTEMPT.write(writer, taking)
  if (frozen !== null) FROZEN.write(writer, frozen)
  return writer.view()
}

export function decodeMergeState(bytes: Uint8Array): MergeState {
  const reader = createEntryReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT) {
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot read the stored state of a range merge: this version does not support its format ${format}`,
    )
  }
  const bits = reader.u8()
  const taking = (bits & 1) === 0 ? null : Object.assign(ATTEMPT.read(reader), { cancelled: (bits & 4) !== 0 })
  const frozen = (bits & 2) === 0 ? null : FROZEN.read(reader)
  reader.end()
  return { taking, frozen }
}

/**
 * Applies a Raft entry that is a step of a range merge. Returns the new range descriptor and merge state, or the reason
 * why the entry is rejected. The caller has already checked the version of the range's boundaries.
 */
export function applyMerge(
  descriptor: RangeDescriptor,
  state: MergeState,
  entry: MergeEntry,
  index: number,
): { descriptor: RangeDescriptor; state: MergeState } | string {
  const { taking, frozen } = state
  const { epoch } = descriptor
  switch (entry.type) {
    case 'merge-begin': {
      if (taking !== null) return `its merge with range "${taking.right}" is still in progress`
      if (entry.confVersion !== epoch.confVersion) return 'its replica set has changed'
      const { right, version, stores } = entry
      return { descriptor, state: { taking: { right, version, stores, cancelled: false }, frozen } }
    }
    case 'freeze': {
      if (taking !== null) return `it is already merging with range "${taking.right}"`
      if (entry.confVersion !== epoch.confVersion) return 'its replica set has changed'
      return { descriptor, state: { taking, frozen: { left: entry.left, index } } }
    }
    case 'thaw':
      return {
        descriptor: { ...descriptor, epoch: { ...epoch, version: epoch.version + 1 } },
        state: { taking, frozen: null },
      }
    case 'merge-cancel':
      if (!isAttempt(taking, entry) || taking.cancelled) return 'the merge was already committed or cancelled'
      return { descriptor, state: { taking: { ...taking, cancelled: true }, frozen } }
    case 'merge-end':
      if (!isAttempt(taking, entry) || !taking.cancelled) return 'the merge was not cancelled'
      return { descriptor, state: { taking: null, frozen } }
    case 'merge-commit': {
      const objection = commitObjection(descriptor, taking, entry.right)
      if (objection !== null) return objection
      const version = Math.max(epoch.version, entry.right.epoch.version) + 1
      return {
        descriptor: { ...descriptor, epoch: { ...epoch, version }, end: entry.right.end },
        state: { taking: null, frozen },
      }
    }
  }
}

/** Returns the reason why range `left` cannot commit its merge with range `right`, or null if it can. */
function commitObjection(left: RangeDescriptor, taking: MergeAttempt | null, right: RangeDescriptor): string | null {
  if (!isAttempt(taking, { right: right.id, version: right.epoch.version }) || taking.cancelled) {
    return 'the merge was already committed or cancelled'
  }
  if (!areAdjacent(left, right)) return 'the ranges are not adjacent'
  return sameStores(left, right) ? null : 'their replicas are not on the same stores'
}

/** Whether `right` begins where `left` ends. */
export function areAdjacent(left: RangeDescriptor, right: RangeDescriptor): boolean {
  return left.end !== undefined && right.start !== undefined && compareBytes(left.end, right.start) === 0
}

export function sameStores(left: RangeDescriptor, right: RangeDescriptor): boolean {
  return storesOf(left).join('\0') === storesOf(right).join('\0')
}

export function storesOf({ replicas }: RangeDescriptor): string[] {
  return replicas.map(({ store }) => store).sort()
}

function isAttempt(
  taking: MergeAttempt | null,
  { right, version }: { right: string; version: number },
): taking is MergeAttempt {
  return taking !== null && taking.right === right && taking.version === version
}
