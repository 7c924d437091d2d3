/** Reads the values at fixed paths from one payload after another. It is on the hot path of a query (bench/features/stream). */
import { ExactJson } from './exact-json.ts'
import { type Json, tryReadJson, unframed } from './json.ts'
import { DECIMAL, isExact, mayBeId, numberOfText, stateOf } from './numbers.ts'

/** Binary formats such as Protocol Buffers are often valid UTF-8, but have control characters. */
const CONTROL = /[^\P{Cc}\t\r\n]/u
/** Without one of these, every number of a payload is exact as a double, unless it is beyond 2^53. */
const MAY_BE_INEXACT = /[\d.]{16}|e-\d{3}/i
const INDEX = /^\d/
/** A shorter text before a NUL is taken for a binary integer, unless it is a number or a state. */
const TERMINATED_LENGTH_MIN = 4

/** The value of a whole payload that is not text. */
export const BINARY = Symbol('binary')

/** An empty path selects the whole payload. A field is identified by the index of its path. */
export class PayloadFields {
  readonly #paths: readonly (readonly string[])[]
  readonly #exact: ExactJson
  #payload: string | null = null
  #json: Json | null = null
  #mayBeInexact: boolean | null = null

  constructor(paths: readonly (readonly string[])[]) {
    this.#paths = paths
    this.#exact = new ExactJson(paths)
  }

  /** `payload` is null if it is not UTF-8. */
  load(payload: string | null): void {
    this.#payload = payload
    this.#json = payload === null ? null : tryReadJson(payload)
    this.#mayBeInexact = null
  }

  /** Returns a field for display, or null if it is missing. Whatever a double would alter is given as its text. */
  value(index: number): number | string | boolean | null | typeof BINARY {
    const found = this.#find(index)
    if (found === null || found === BINARY || typeof found === 'boolean') return found
    if (typeof found === 'string') return this.#json === null ? bareValue(found) : found
    if (typeof found !== 'number') return this.#textAt(index)
    if (this.#paths[index]!.length === 0) return bareValue(this.#json!.source)
    this.#mayBeInexact ??= MAY_BE_INEXACT.test(this.#json!.source)
    if (!this.#mayBeInexact && Math.abs(found) <= Number.MAX_SAFE_INTEGER) return found + 0
    const text = this.#textAt(index)
    return isExact(text) ? found + 0 : text
  }

  /**
   * Returns a field for statistics: a finite number, null if it is missing, or NaN if it is invalid.
   * @param converts whether booleans, ON and OFF, and numbers in quotes count as numbers
   */
  number(index: number, converts: boolean): number | null {
    const found = this.#find(index)
    if (found === null) return null
    if (typeof found === 'number') {
      const isQuantity =
        Math.abs(found) <= Number.MAX_SAFE_INTEGER || (Number.isFinite(found) && /[.e]/i.test(this.#textAt(index)))
      return isQuantity ? found + 0 : Number.NaN
    }
    if (converts) return converted(found)
    return this.#json === null && typeof found === 'string' ? numberOfText(found.trim()) : Number.NaN
  }

  #find(index: number): unknown {
    const path = this.#paths[index]!
    const json = this.#json
    if (json === null) return path.length === 0 ? plainText(this.#payload) : null
    const found = valueAt(json.value, path)
    if (found !== null || json.text === json.source) return found ?? null
    const text = this.#textAt(index)
    return text === 'null' ? null : text
  }

  #textAt(index: number): string {
    return this.#exact.textAt(this.#json!.source, index)
  }
}

/** Returns the number that a state or a text stands for, or NaN. */
export function converted(value: unknown): number {
  return stateOf(value) ?? (typeof value === 'string' ? numberOfText(value.trim()) : Number.NaN)
}

function plainText(payload: string | null): string | null | typeof BINARY {
  if (payload === null) return BINARY
  const text = unframed(payload)
  if (CONTROL.test(text)) return BINARY
  if (text.length < TERMINATED_LENGTH_MIN && payload.includes('\0') && Number.isNaN(converted(text))) return BINARY
  return text === '' ? null : text
}

function bareValue(text: string): number | string {
  const trimmed = text.trim()
  if (!DECIMAL.test(trimmed)) return text
  return isExact(trimmed) && !mayBeId(trimmed) ? Number(trimmed) + 0 : trimmed
}

/** Returns undefined if the path does not exist. */
export function valueAt(json: unknown, path: readonly string[]): unknown {
  let value = json
  for (let step = 0; step < path.length; step++) {
    const key = path[step]!
    if (typeof value !== 'object' || value === null || !Object.hasOwn(value, key)) return undefined
    // The `length` of an array is an own property, but no member.
    if (Array.isArray(value) && !INDEX.test(key)) return undefined
    value = (value as Record<string, unknown>)[key]
  }
  return value
}
