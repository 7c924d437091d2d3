/** The values of expressions. As in CEL, a `bigint` is an int and a `number` is a double. */
import { DECIMAL, stateOf } from '../domain/payload/numbers.ts'
import { Fault } from './errors.ts'
import { COST, type Work } from './work.ts'

export type Value = null | boolean | number | bigint | string | Uint8Array | readonly Value[] | ValueMap
/** A map is read only through {@link fieldOf}, so `constructor` and `__proto__` are ordinary keys. */
export type ValueMap = { readonly [key: string]: Value }
export type Numeric = number | bigint

export type Kind = 'null' | 'bool' | 'number' | 'string' | 'bytes' | 'list' | 'map'
export const KINDS: readonly Kind[] = ['null', 'bool', 'number', 'string', 'bytes', 'list', 'map']
/** What is known about a value when its rule is saved. `dyn` is any kind. */
export type Type = Kind | 'dyn'

export function kindOf(value: Value): Kind {
  if (typeof value === 'number' || typeof value === 'bigint') return 'number'
  if (typeof value === 'string') return 'string'
  if (typeof value === 'boolean') return 'bool'
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'list'
  return value instanceof Uint8Array ? 'bytes' : 'map'
}

/** Returns a map without a prototype, in which any key can be assigned. */
export function newMap(): Record<string, Value> {
  return Object.create(null)
}

export function fieldOf(map: ValueMap, key: string): Value | undefined {
  return Object.hasOwn(map, key) ? map[key] : undefined
}

export function setField(map: Record<string, Value>, key: string, value: Value, work: Work): void {
  // V8 keeps a key such as `1000` in an array of that length.
  const first = key.charCodeAt(0)
  work.spend(first >= 0x30 && first <= 0x39 ? COST.numericKey : COST.step)
  map[key] = value
}

export function keysOf(map: ValueMap, work: Work): string[] {
  // The number of keys is unknown until they are listed, so this one step may overdraw the budget.
  const keys = Object.keys(map)
  work.spent += keys.length * COST.key
  work.spend(COST.step)
  return keys
}

/** Converts a value to a map's key. As in JSON, keys are text, so a number stands for its digits. */
export function asKey(value: Value, work: Work, offset: number): string {
  if (typeof value === 'string') {
    work.copy(value.length)
    return value
  }
  if (kindOf(value) !== 'number') throw new Fault(`a key must be a string, not ${kindOf(value)}`, offset)
  work.spend(COST.key)
  return String(value)
}

export function finite(value: number, offset: number | null): number {
  if (Number.isFinite(value)) return value
  throw new Fault('the result is not a finite number', offset)
}

/** Refuses a JSON number such as `1e999`, which was parsed as Infinity. */
export function readable(value: Value, offset: number | null): Value {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new Fault('the number is too large', offset)
  return value
}

export function int64(value: bigint, offset: number): bigint {
  if (BigInt.asIntN(64, value) === value) return value
  throw new Fault('the result does not fit in a 64-bit integer', offset)
}

/** Bound the time of the checks for warnings, which are not paid for, so that they cannot change a result. */
const CHECKED_LENGTH_MAX = 40
const CHECKED_ITEMS_MAX = 16

export function isQuotedNumber(value: unknown): boolean {
  return typeof value === 'string' && value.length <= CHECKED_LENGTH_MAX && DECIMAL.test(value.trim())
}

/** Returns a warning if the values differ in kind, but could stand for the same reading. `21` and `'unknown'` could not. */
function mismatchOf(a: Value, b: Value): string | null {
  if (typeof b === 'string') return typeof a === 'string' ? null : mismatchOf(b, a)
  const kind = kindOf(b)
  if (typeof a !== 'string') {
    const isMixed = typeof a === 'boolean' ? kind === 'number' : kind === 'bool' && kindOf(a) === 'number'
    return isMixed ? 'a number never equals true or false; to accept both, write x in [1, true]' : null
  }
  if (kind === 'bytes') return 'text never equals bytes; convert with string() or hex()'
  if (kind !== 'number' && kind !== 'bool') return null
  if (!isQuotedNumber(a) && (a.length > CHECKED_LENGTH_MAX || stateOf(a) === null)) return null
  return kind === 'number'
    ? 'text never equals a number; convert with int(), double() or string()'
    : "text never equals true or false; to accept both, write x in ['true', true]"
}

/** Warns if a value was searched in vain among values of another kind. A list such as `[1, '1']` allows for both kinds. */
export function warnOfMismatch(wanted: Value, list: readonly Value[], work: Work, at: number): void {
  const items = list.slice(0, CHECKED_ITEMS_MAX)
  const other = items.find((item) => mismatchOf(wanted, item) !== null)
  if (other === undefined || items.some((item) => kindOf(item) === kindOf(wanted) && mismatchOf(item, other))) return
  work.warn(mismatchOf(wanted, other)!, at)
}

/**
 * Compares deeply. An int equals the double of the same value, and values of different kinds are unequal.
 * @param at the offset for a warning about such values, or null for no warning
 */
export function areEqual(a: Value, b: Value, work: Work, at: number | null): boolean {
  const kind = kindOf(a)
  if (kind !== kindOf(b)) {
    const mismatch = at === null ? null : mismatchOf(a, b)
    if (mismatch !== null) work.warn(mismatch, at!)
    return false
  }
  switch (kind) {
    case 'number':
      return (a as Numeric) <= (b as Numeric) && (a as Numeric) >= (b as Numeric)
    case 'string':
      work.copy(Math.min((a as string).length, (b as string).length))
      return a === b
    case 'bytes':
      work.copy((a as Uint8Array).length)
      return Buffer.compare(a as Uint8Array, b as Uint8Array) === 0
    case 'list': {
      const [left, right] = [a as Value[], b as Value[]]
      if (left.length !== right.length) return false
      work.spend(left.length * COST.step)
      return left.every((item, index) => areEqual(item, right[index]!, work, at))
    }
    case 'map': {
      const keys = keysOf(a as ValueMap, work)
      if (keys.length !== keysOf(b as ValueMap, work).length) return false
      return keys.every((key) => {
        const other = fieldOf(b as ValueMap, key)
        return other !== undefined && areEqual((a as ValueMap)[key]!, other, work, at)
      })
    }
    default:
      return a === b
  }
}
