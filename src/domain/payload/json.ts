/** The one reader of JSON payloads, for rules, history, connectors and the console. docs/reference/payloads.md describes it. */
import { HEX_ID } from './numbers.ts'
import { tokenEnd } from './tokens.ts'

/** What C, Python and Arduino print for a number that is not finite. */
const NOT_FINITE = /^[+-]?(?:nan(?:\(\w*\))?|inf|infinity|ovf)$/i
const MAY_HAVE_NOT_FINITE = /[:,[]\s*[+-]?(?:nan|inf|ovf)/i
const JSON_START = /^\s*(?:[[{"\d-]|true|false|null)/

export interface Json {
  /** Its numbers are doubles. The texts have all their digits. */
  value: unknown
  /** As the device wrote it, without a byte order mark or a terminator. */
  source: string
  /** Valid JSON: `source` with null for each number that is not finite. */
  text: string
}

/** Removes the NUL that ends a C string, or the NULs that fill its buffer. */
export function withoutTerminator(text: string): string {
  let end = text.length
  for (let at = end - 1; at >= 0 && '\0\r\n '.includes(text[at]!); at--) if (text[at] === '\0') end = at
  // The bytes 31 00 00 00 are more likely the little-endian integer 49 than the text 1.
  const isBinary = end === 0 || (end <= 2 && (text.length === 4 || text.length === 8) && text.endsWith('\0\0'))
  return isBinary ? text : text.slice(0, end)
}

/** Removes a byte order mark and a terminator. */
export function unframed(text: string): string {
  return withoutTerminator(text.charCodeAt(0) === 0xfeff ? text.slice(1) : text)
}

/**
 * Throws a SyntaxError unless the payload is JSON.
 * @param onRepair called before the extra pass over a payload that may have `nan`, so that a caller can charge for it
 */
export function readJson(payload: string, onRepair?: () => void): Json {
  const source = unframed(payload)
  let text = source
  if (MAY_HAVE_NOT_FINITE.test(source)) {
    onRepair?.()
    text = withNulls(source)
  }
  const value: unknown = JSON.parse(text)
  if (typeof value === 'number' && HEX_ID.test(text.trim())) throw new SyntaxError('it is a hexadecimal id')
  return { value, source, text }
}

/** Returns null unless the payload is JSON. */
export function tryReadJson(payload: string): Json | null {
  // Most payloads that are not JSON fail here, which is much cheaper than an exception. `\s` covers a byte order mark.
  if (!JSON_START.test(payload)) return null
  try {
    return readJson(payload)
  } catch {
    return null
  }
}

function withNulls(source: string): string {
  let text = ''
  let copied = 0
  for (let at = 0, end = 0; at < source.length; at = end) {
    end = tokenEnd(source, at)
    if (end - at < 3 || source[at] === '"' || !NOT_FINITE.test(source.slice(at, end))) continue
    text += `${source.slice(copied, at)}null`
    copied = end
  }
  return text + source.slice(copied)
}
