/** Reads and writes JSON within the limits of rules. Integers above 2^53 keep all their digits in both directions. */
import { asBuffer } from '../base/bytes/binary.ts'
import { errorMessage } from '../base/errors.ts'
import { type Json, readJson } from '../domain/payload/json.ts'
import { isExact, isLongInteger } from '../domain/payload/numbers.ts'
import { RULE_LIMITS } from './contract.ts'
import { Fault } from './errors.ts'
import { finite, keysOf, type Value, type ValueMap } from './values.ts'
import { COST, tooLong, type Work } from './work.ts'

/** A number with fewer digits is always exact as a double. */
const LONG_DIGITS = 16
/** Converting between digits and a bigint takes more than linear time. */
const DIGITS_MAX = 80
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

/**
 * The text of each decimal that a double would round, by its map or list and its key. An expression that reads one gets
 * the double, but a rule that only passes it on does not alter it.
 */
const longDecimals = new WeakMap<object, Map<string, string>>()

/** @param rounded receives the text of each decimal that a double rounds */
export function parseJson(payload: string, work: Work, rounded: string[]): Value {
  work.spend(payload.length)
  const { cost, hasLongDigits } = survey(payload)
  work.spend(cost)
  let json: Json
  try {
    json = readJson(payload, () => work.spend(payload.length + cost))
  } catch (error) {
    if (error instanceof Fault) throw error
    work.spend(2 * COST.fault)
    throw new Fault('the payload is not JSON', null, errorMessage(error))
  }
  const value = json.value as Value
  if (!hasLongDigits) return value
  // Long numbers are rounded. A second parse, with those in quotes, has their digits at the same places.
  work.spend(json.text.length)
  let count = 0
  const quoted = json.text.replace(STRING_OR_NUMBER, (token) => {
    work.spend(COST.step)
    if (token.length < LONG_DIGITS || token[0] === '"' || isExact(token)) return token
    if (token.length > DIGITS_MAX && isLongInteger(token))
      throw new Fault(`the payload has an integer of more than ${DIGITS_MAX} digits`)
    work.spend(COST.key)
    count++
    if (!isLongInteger(token)) rounded.push(token)
    return `"${token}"`
  })
  if (count === 0) return value
  work.spend(2 * cost)
  return restoreDigits(value, JSON.parse(quoted))
}

/** Checks the depth and estimates the cost of parsing, before any value is built. */
function survey(text: string): { cost: number; hasLongDigits: boolean } {
  let cost = 0
  let depth = 0
  let digits = 0
  let hasLongDigits = false
  for (let at = 0; at < text.length; at++) {
    const char = text[at]!
    if (char >= '0' && char <= '9') {
      if (++digits === LONG_DIGITS) hasLongDigits = true
      continue
    }
    if (char !== '.') digits = 0
    if (char === '"') {
      for (at++; at < text.length && text[at] !== '"'; at++) if (text[at] === '\\') at++
    } else if (char === ',') cost += COST.step / 2
    else if (char === ':') cost += COST.key
    else if (char === '}' || char === ']') depth--
    else if (char === '{' || char === '[') {
      cost += char === '{' ? COST.key : COST.step
      if (++depth > RULE_LIMITS.payloadDepth)
        throw new Fault(`the payload is nested more than ${RULE_LIMITS.payloadDepth} levels deep`)
    }
  }
  return { cost, hasLongDigits }
}

function restoreDigits(rounded: Value, quoted: Value): Value {
  if (typeof rounded === 'number') return typeof quoted === 'string' && isLongInteger(quoted) ? BigInt(quoted) : rounded
  if (typeof rounded !== 'object' || rounded === null) return rounded
  // Each key is an own property already, so assigning to `__proto__` changes no prototype.
  const members = rounded as Record<string, Value>
  for (const key of Array.isArray(rounded) ? rounded.keys() : Object.keys(members)) {
    const text = (quoted as ValueMap)[key]!
    members[key] = restoreDigits(members[key]!, text)
    if (typeof members[key] === 'number' && typeof text === 'string') setDigits(members, String(key), text)
  }
  return rounded
}

/** A payload decimal that a double would round. Outputs keep all of its digits. */
export class Digits {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }
}

/** Returns a member of a map or list, with all its digits if it is such a decimal. */
export function verbatim(container: object, key: string | number, value: Value): Value | Digits {
  const text = typeof value === 'number' ? longDecimals.get(container)?.get(String(key)) : undefined
  return text === undefined ? value : new Digits(text)
}

/** Returns the value to store in a new map or list, which keeps its digits for {@link toJson}. */
export function asMember(container: object, key: string | number, value: Value | Digits): Value {
  if (!(value instanceof Digits)) return value
  setDigits(container, String(key), value.text)
  return Number(value.text)
}

/** Must be called when a map's field is replaced. */
export function forgetDigits(map: ValueMap, key: string): void {
  longDecimals.get(map)?.delete(key)
}

function setDigits(container: object, key: string, text: string): void {
  longDecimals.set(container, (longDecimals.get(container) ?? new Map<string, string>()).set(key, text))
}

/** Passes the digits of long decimals on to `merged`, which has the fields of `base` and then those of `added`. */
export function mergeDigits(merged: ValueMap, base: ValueMap, added: ValueMap): ValueMap {
  for (const [key, text] of longDecimals.get(base) ?? []) if (!Object.hasOwn(added, key)) setDigits(merged, key, text)
  for (const [key, text] of longDecimals.get(added) ?? []) setDigits(merged, key, text)
  return merged
}

/** Writes a value as JSON. Bytes become base64 text, as in the connectors' envelope. */
export function toJson(value: Value, work: Work): string {
  if (typeof value === 'string') {
    work.spend(COST.step + value.length)
    return JSON.stringify(value)
  }
  work.spend(2 * COST.step)
  if (typeof value === 'number') return String(finite(value, null))
  if (typeof value !== 'object' || value === null) return String(value)
  if (value instanceof Uint8Array) {
    work.build(value.length, null)
    return toJson(asBuffer(value).toString('base64'), work)
  }
  const keys = Array.isArray(value) ? null : keysOf(value as ValueMap, work)
  const count = (keys ?? (value as Value[])).length
  const decimals = longDecimals.get(value)
  let text = ''
  for (let index = 0; index < count; index++) {
    if (index > 0) text += ','
    const key = keys === null ? index : keys[index]!
    if (keys !== null) text += `${toJson(key, work)}:`
    const digits = decimals?.get(String(key))
    if (digits !== undefined) work.spend(COST.step + digits.length)
    text += digits ?? toJson((value as ValueMap)[key]!, work)
    if (text.length > RULE_LIMITS.valueBytes) throw tooLong(null)
  }
  return keys === null ? `[${text}]` : `{${text}}`
}
