import { assert } from '../../../base/assert.ts'
import type { TrimCommand } from '../../queue/store/types.ts'
import type { Fenced } from '../../store/command.ts'

/**
 * Batches a session's acknowledged entries into numbered trims. An open feed has at most one pending, and repeats a failed
 * one unchanged, because the range recognizes a repeat by its number.
 *
 *     idle ─► in-flight ◄─► failed
 *       ▲─────────┘
 */
export class Trims {
  state: 'idle' | 'in-flight' | 'failed' = 'idle'
  pending: TrimCommand | null = null
  /** The number of the last trim that has ended. */
  committed = 0
  #acknowledged: number[] = []
  #bytes = 0

  /** The number of acknowledged entries that are in no trim yet. */
  get waiting(): number {
    return this.#acknowledged.length
  }

  /** The number of the trim that covers all acknowledgements so far. It may not have begun yet. */
  get covering(): number {
    return (this.pending?.number ?? this.committed) + Math.min(1, this.waiting)
  }

  assertInvariants(): void {
    assert((this.state === 'idle') === (this.pending === null), 'A trim is neither in flight nor awaiting a retry')
  }

  add(sequence: number, bytes: number): void {
    this.#acknowledged.push(sequence)
    this.#bytes += bytes
  }

  /** Lists the acknowledged entries that may still be stored. */
  *undeleted(): Iterable<number> {
    const ranges = this.pending?.ranges ?? []
    for (let i = 0; i < ranges.length; i += 2) {
      for (let sequence = ranges[i]!; sequence <= ranges[i + 1]!; sequence++) yield sequence
    }
    yield* this.#acknowledged
  }

  /** @param first the first entry that is not acknowledged */
  begin({ key, incarnation, connection }: Fenced, first: number, window: number): TrimCommand {
    this.pending = {
      type: 'trim',
      key,
      incarnation,
      connection,
      number: (this.pending?.number ?? this.committed) + 1,
      ranges: toRanges(this.#acknowledged),
      messages: this.waiting,
      bytes: this.#bytes,
      // `floor` declares all entries below it deleted. It must not pass those of a pending trim, which could fail.
      floor: Math.min(first, this.pending?.ranges[0] ?? first),
      window,
    }
    this.state = 'in-flight'
    this.#acknowledged = []
    this.#bytes = 0
    return this.pending
  }

  fail(): void {
    this.state = 'failed'
  }

  repeat(): TrimCommand {
    this.state = 'in-flight'
    return this.pending!
  }

  end(): void {
    this.committed = this.pending!.number
    this.pending = null
    this.state = 'idle'
  }
}

/** Sorts `sequences` in place and returns its consecutive runs as a flat array: [first, last, first, last, ...]. */
export function toRanges(sequences: number[]): number[] {
  const ranges: number[] = []
  let sorted = true
  for (let i = 1; i < sequences.length && sorted; i++) sorted = sequences[i - 1]! < sequences[i]!
  if (!sorted) sequences.sort((a, b) => a - b)
  for (const sequence of sequences) {
    if (ranges.length > 0 && ranges[ranges.length - 1] === sequence - 1) ranges[ranges.length - 1] = sequence
    else ranges.push(sequence, sequence)
  }
  return ranges
}
