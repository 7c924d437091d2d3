/**
 * The running statistics of many topics, in numbered slots. A slot is a run of doubles outside the JavaScript heap:
 *
 *     messages, then for each field: count, invalid, min, max, last, sum, compensation
 */
import { roundingError, roundMean } from './mean.ts'
import type { FieldStatistics } from './rows.ts'

const [COUNT, INVALID, MIN, MAX, LAST, SUM, COMPENSATION, FIELD_DOUBLES] = [0, 1, 2, 3, 4, 5, 6, 7]
const CHUNK_SLOTS = 256
/** Once a field has had a value beyond HUGE, its sum is kept multiplied by SCALE, so that it cannot overflow. */
const HUGE = 2 ** 960
const SCALE = 2 ** -64

export class Accumulators {
  readonly #fields: number
  readonly #slotDoubles: number
  readonly #chunks: Float64Array[] = []

  constructor(fields: number) {
    this.#fields = fields
    this.#slotDoubles = 1 + fields * FIELD_DOUBLES
  }

  get slotBytes(): number {
    return this.#slotDoubles * Float64Array.BYTES_PER_ELEMENT
  }

  /** Empties a slot, and allocates it if it is new. */
  reset(slot: number): void {
    while (this.#chunks.length * CHUNK_SLOTS <= slot)
      this.#chunks.push(new Float64Array(CHUNK_SLOTS * this.#slotDoubles))
    const start = this.#start(slot)
    this.#chunk(slot).fill(0, start, start + this.#slotDoubles)
  }

  /** Adds one message. Each of `numbers` is finite, null if it is missing, or NaN if it is invalid. */
  add(slot: number, numbers: readonly (number | null)[]): void {
    const cells = this.#chunk(slot)
    const start = this.#start(slot)
    cells[start]!++
    for (let field = 0, at = start + 1; field < this.#fields; field++, at += FIELD_DOUBLES) {
      const value = numbers[field] as number | null
      if (value === null) continue
      if (Number.isNaN(value)) cells[at + INVALID]!++
      else addNumber(cells, at, value)
    }
  }

  messages(slot: number): number {
    return this.#chunk(slot)[this.#start(slot)]!
  }

  statistics(slot: number): FieldStatistics[] {
    const cells = this.#chunk(slot)
    const start = this.#start(slot)
    const fields: FieldStatistics[] = []
    for (let at = start + 1; at < start + this.#slotDoubles; at += FIELD_DOUBLES) {
      const count = cells[at + COUNT]!
      const invalid = cells[at + INVALID]!
      const missing = cells[start]! - count - invalid
      if (count === 0) {
        fields.push({ count, min: null, mean: null, max: null, last: null, missing, invalid })
        continue
      }
      const min = cells[at + MIN]!
      const max = cells[at + MAX]!
      const quotient = (cells[at + SUM]! + cells[at + COMPENSATION]!) / count / scaleOf(cells, at)
      const mean = roundMean(quotient, min, max)
      fields.push({ count, min, mean, max, last: cells[at + LAST]!, missing, invalid })
    }
    return fields
  }

  #chunk(slot: number): Float64Array {
    return this.#chunks[Math.floor(slot / CHUNK_SLOTS)]!
  }

  #start(slot: number): number {
    return (slot % CHUNK_SLOTS) * this.#slotDoubles
  }
}

/** Sums with Neumaier's compensation, which keeps the small terms when large ones cancel. */
function addNumber(cells: Float64Array, at: number, value: number): void {
  const scaleBefore = scaleOf(cells, at)
  const isFirst = cells[at + COUNT]!++ === 0
  if (isFirst || value < cells[at + MIN]!) cells[at + MIN] = value
  if (isFirst || value > cells[at + MAX]!) cells[at + MAX] = value
  cells[at + LAST] = value
  const scale = scaleOf(cells, at)
  if (scale !== scaleBefore) {
    cells[at + SUM]! *= SCALE
    cells[at + COMPENSATION]! *= SCALE
  }
  const term = value * scale
  cells[at + COMPENSATION]! += roundingError(cells[at + SUM]!, term)
  cells[at + SUM]! += term
}

function scaleOf(cells: Float64Array, at: number): number {
  return cells[at + MAX]! > HUGE || cells[at + MIN]! < -HUGE ? SCALE : 1
}
