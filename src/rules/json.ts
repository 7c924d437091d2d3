/** Reads and writes JSON within the limits of rules. Integers above 2^53 keep all their digits in both directions. */
import { asBuffer } from '../base/binary.ts'
import { errorMessage } from '../base/errors.ts'
import { RULE_LIMITS } from './contract.ts'
import { Fault } from './errors.ts'
import { finite, keysOf, type Value, type ValueMap } from './values.ts'
import { COST, tooLong, type Work } from './work.ts'

/** A shorter integer is always exact as a double. */
const LONG_DIGITS = 16
/** Converting between digits and a bigint takes more than linear time. */
const DIGITS_MAX = 80
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

export function parseJson(text: string, work: Work): Value {
  work.spend(text.length)
  const { cost, hasLongDigits } = survey(text)
  work.spend(cost)
  let value: Value
  try {
    value = JSON.parse(text)
  } catch (error) {
    work.spend(2 * COST.fault)
    throw new Fault('the payload is not JSON', null, errorMessage(error))
  }
  if (!hasLongDigits) return value
  // JSON.parse has rounded any long integer. A second parse, with those in quotes, has their digits at the same places.
  work.spend(text.length)
  let count = 0
  const quoted = text.replace(STRING_OR_NUMBER, (token) => {
    work.spend(COST.step)
    if (token.length < LONG_DIGITS || !/^-?\d+$/.test(token) || Number.isSafeInteger(Number(token))) return token
    if (token.length > DIGITS_MAX) throw new Fault(`the payload has an integer of more than ${DIGITS_MAX} digits`)
    count++
    return `"${token}"`
  })
  if (count === 0) return value
  work.spend(2 * cost + count * COST.key)
  return restoreIntegers(value, JSON.parse(quoted))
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
    digits = 0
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

function restoreIntegers(rounded: Value, quoted: Value): Value {
  if (typeof rounded === 'number') return typeof quoted === 'string' ? BigInt(quoted) : rounded
  if (typeof rounded !== 'object' || rounded === null) return rounded
  if (Array.isArray(rounded)) return rounded.map((item, index) => restoreIntegers(item, (quoted as Value[])[index]!))
  // Each key is an own property already, so assigning to `__proto__` changes no prototype.
  const map = rounded as Record<string, Value>
  for (const key of Object.keys(map)) map[key] = restoreIntegers(map[key]!, (quoted as ValueMap)[key]!)
  return map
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
  let text = ''
  for (let index = 0; index < count; index++) {
    if (index > 0) text += ','
    if (keys === null) text += toJson((value as Value[])[index]!, work)
    else text += `${toJson(keys[index]!, work)}:${toJson((value as ValueMap)[keys[index]!]!, work)}`
    if (text.length > RULE_LIMITS.valueBytes) throw tooLong(null)
  }
  return keys === null ? `[${text}]` : `{${text}}`
}
