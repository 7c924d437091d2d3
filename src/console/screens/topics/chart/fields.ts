/** Finds the numeric fields of payloads, and names them as the API does. */
import { parseFieldPath } from '../../../../domain/field-path.ts'
import { converted, PayloadFields } from '../../../../domain/payload/fields.ts'
import { tryReadJson, unframed } from '../../../../domain/payload/json.ts'
import { mayBeId, stateOf } from '../../../../domain/payload/numbers.ts'

/** The name of the whole payload, as for a bare number. */
export const WHOLE_PAYLOAD = 'payload'

/** Limits of the search in one payload. */
const NUMBERS_MAX = 256
const DEPTH_MAX = 8
/** The API's limit. */
const NAME_LENGTH_MAX = 256
const PLAIN_KEY = /^[\p{L}_][\p{L}\p{N}_-]*$/u
/** Without the prefix `payload.`, these names mean a property of the message instead of a key of its payload. */
const RESERVED = /^(payload|topic|clientId|tenant|time|qos|retain|contentType|responseTopic|userProperty)$/
const LIST_ITEM = /(?:\["[^"]*"\]|\['[^']*'\]|\[[^[\]]*\]|[^,])+/g
/** Counters and identifiers, which a chart shows by default only if there is no other field. */
const BOOKKEEPING = /(^|[._])(ts|t|time|timestamp|id|seq|serial|version)$/i

type Path = readonly (string | number)[]

/**
 * Returns the names of the fields that can be charted. Numbers come before states and quoted numbers. What may be an id
 * is left out.
 */
export function findFields(payload: string): Set<string> {
  const numbers: Path[] = []
  const others: Path[] = []
  const visit = (value: unknown, path: Path) => {
    if (typeof value === 'number') numbers.push(path)
    else if (others.length < NUMBERS_MAX && !Number.isNaN(converted(value))) others.push(path)
    if (typeof value !== 'object' || value === null || path.length >= DEPTH_MAX) return
    for (const [key, child] of Object.entries(value)) {
      if (numbers.length < NUMBERS_MAX) visit(child, [...path, Array.isArray(value) ? Number(key) : key])
    }
  }
  visit(tryReadJson(payload)?.value ?? unframed(payload), [])
  const paths = [...numbers, ...others]
  const reader = new PayloadFields(paths.map((path) => path.map(String)))
  reader.load(payload)
  const found = new Set<string>()
  for (const [at, path] of paths.entries()) {
    const value = reader.value(at)
    const isQuantity = Number.isFinite(reader.number(at, true)) && !(typeof value === 'string' && mayBeId(value))
    const name = isQuantity ? nameOf(path) : null
    if (name !== null) found.add(name)
  }
  return found
}

/** Returns null for a path that the API cannot name. Its names have no escapes, so a key cannot have both kinds of quotes. */
function nameOf(path: Path): string | null {
  if (path.map(String).some((key) => (key.includes('"') && key.includes("'")) || /\p{Cs}/u.test(key))) return null
  const steps = path.map((key) => {
    if (typeof key === 'number') return `[${key}]`
    return PLAIN_KEY.test(key) ? `.${key}` : key.includes('"') ? `['${key}']` : `["${key}"]`
  })
  const text = steps.join('')
  const name = text.startsWith('.') && !RESERVED.test(String(path[0])) ? text.slice(1) : WHOLE_PAYLOAD + text
  return name.length > NAME_LENGTH_MAX ? null : name
}

/** Returns a reader for the fields with these names. A malformed name is taken for a key. */
export function readerOf(fields: readonly string[]): PayloadFields {
  const stepsOf = (name: string) => name.replace(/^payload(?=$|[.[])/, '').replace(/^(?=[^.[])/, '.')
  return new PayloadFields(fields.map((name) => parseFieldPath(stepsOf(name), '', true) ?? [name]))
}

/** Whether each field is a boolean, ON or OFF in one of the messages. */
export function areStates(fields: readonly string[], messages: readonly { payload?: string }[]): boolean {
  const reader = readerOf(fields)
  const states = new Set<number>()
  for (const { payload = null } of messages) {
    reader.load(payload)
    for (const at of fields.keys()) if (stateOf(reader.value(at)) !== null) states.add(at)
  }
  return states.size === fields.length
}

export function hasBareId({ payload = '' }: { payload?: string }): boolean {
  return mayBeId(unframed(payload).trim())
}

/** Splits a list of fields at the commas outside brackets and quotes. */
export function splitFields(list: string): string[] {
  const names = list.match(LIST_ITEM) ?? []
  return names.map((name) => name.trim()).filter((name) => name !== '')
}

/** Chooses the fields of a chart whose link names none. */
export function defaultFields(names: readonly string[]): string[] {
  const measured = names.filter((name) => !BOOKKEEPING.test(name))
  return (measured.length > 0 ? measured : names).slice(0, 2)
}
