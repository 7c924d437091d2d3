/** Finds the numeric fields of payloads, and names them as the API does. */

/** The name of the whole payload, as for a bare number. */
export const WHOLE_PAYLOAD = 'payload'

/** Limits of the search in one payload. */
const NUMBERS_MAX = 256
const DEPTH_MAX = 8
/** The API's limit. */
const NAME_LENGTH_MAX = 256
const DECIMAL = /^\s*[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?\s*$/i
const PLAIN_KEY = /^[\p{L}_][\p{L}\p{N}_-]*$/u
/** Without the prefix `payload.`, these names mean a property of the message instead of a key of its payload. */
const RESERVED = /^(payload|topic|clientId|tenant|time|qos|retain|contentType|responseTopic|userProperty)$/
const STEP = /\.([^.[\]\s]+)|\[(\d+)\]|\["([^"]*)"\]|\['([^']*)'\]/gy
const LIST_ITEM = /(?:\["[^"]*"\]|\['[^']*'\]|\[[^[\]]*\]|[^,])+/g
/** Counters and identifiers, which a chart shows by default only if there is no other field. */
const BOOKKEEPING = /(^|[._])(ts|t|time|timestamp|id|seq|serial|version)$/i

type Path = readonly (string | number)[]

/** Returns a payload's JSON value or bare number. Other text is returned as it is. */
export function parsePayload(payload: string): unknown {
  if (DECIMAL.test(payload)) return Number(payload)
  try {
    return JSON.parse(payload.replace(/^\uFEFF/, ''))
  } catch {
    // Many payloads are not JSON.
    return payload
  }
}

/** Maps the name of each numeric field to its name in links of earlier releases, which joined the keys with dots. */
export function findFields(payload: string): Map<string, string> {
  const found = new Map<string, string>()
  const visit = (value: unknown, path: Path) => {
    const name = Number.isFinite(value) ? nameOf(path) : null
    if (name !== null) found.set(name, path.join('.') || 'value')
    if (typeof value !== 'object' || value === null || path.length >= DEPTH_MAX) return
    for (const [key, child] of Object.entries(value)) {
      if (found.size < NUMBERS_MAX) visit(child, [...path, Array.isArray(value) ? Number(key) : key])
    }
  }
  visit(parsePayload(payload), [])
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

/** Returns the value of a field in a parsed payload, or undefined if it is absent. */
export function readField(payload: unknown, field: string): unknown {
  const path = field.replace(/^payload(?=$|[.[])/, '').replace(/^(?=[^.[])/, '.')
  let value = payload
  for (const [, name, index, quoted, singleQuoted] of path.matchAll(STEP)) {
    const key = (name ?? index ?? quoted ?? singleQuoted)!
    const hasKey = typeof value === 'object' && value !== null && Object.hasOwn(value, key)
    value = hasKey ? (value as Record<string, unknown>)[key] : undefined
  }
  return value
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
