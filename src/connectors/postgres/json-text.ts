/** JSON that stays text. Its parsed form is not used, because that rounds numbers to 53 bits. */
import { isUtf8 } from 'node:buffer'
import { tryReadJson } from '../../domain/payload/json.ts'
import { depthChange, tokenEnd } from '../../domain/payload/tokens.ts'

/** PostgreSQL parses JSON recursively. Its default stack holds about ten times this depth. */
const DEPTH_MAX = 1_000
/** The digits that a `numeric` can have before and after the decimal point. */
const INTEGER_DIGITS_MAX = 131_072
const FRACTION_DIGITS_MAX = 16_383
/** Text without an escape or a long exponent fits `jsonb` if it is too short to nest deeply. */
const MAY_NOT_FIT = /\\u|\d[eE][+-]?\d{4}/
const NUMBER = /^-?(\d+)(?:\.(\d+))?(?:[eE]([+-]?\d+))?$/

/** One valid JSON value. */
export class JsonText {
  /** The value as it was written, without surrounding white space. */
  readonly text: string
  #children: Map<string, JsonText> | null = null

  /** Returns null unless the payload is JSON. */
  static parse(bytes: Buffer): JsonText | null {
    const json = isUtf8(bytes) ? tryReadJson(bytes.toString()) : null
    return json === null ? null : new JsonText(json.text.trim())
  }

  static of(value: unknown): JsonText {
    return new JsonText(JSON.stringify(value))
  }

  private constructor(text: string) {
    this.text = text
  }

  get type(): 'object' | 'array' | 'string' | 'number' | 'boolean' | 'null' {
    const first = this.text[0]
    if (first === '{') return 'object'
    if (first === '[') return 'array'
    if (first === '"') return 'string'
    if (first === 'n') return 'null'
    return first === 't' || first === 'f' ? 'boolean' : 'number'
  }

  /** The members of an object, or the items of an array by their index. The last of duplicate keys wins, as in `jsonb`. */
  get children(): ReadonlyMap<string, JsonText> {
    if (this.#children !== null) return this.#children
    const children = new Map<string, JsonText>()
    const { text, type } = this
    let key: string | null = null
    let depth = 0
    let start = 0
    for (let at = 1, end = 0; at < text.length - 1 && (type === 'object' || type === 'array'); at = end) {
      end = tokenEnd(text, at)
      const first = text[at]!
      if (depth === 0) start = at
      depth += depthChange(first)
      if (depth > 0 || first <= ' ' || first === ',' || first === ':') continue
      if (type === 'object' && key === null) key = JSON.parse(text.slice(start, end)) as string
      else {
        children.set(key ?? String(children.size), new JsonText(text.slice(start, end)))
        key = null
      }
    }
    this.#children = children
    return children
  }

  /** False if the value has a NUL character, a lone surrogate, a number beyond `numeric`, or nests too deeply. */
  get fitsJsonb(): boolean {
    const { text } = this
    if (text.length <= 2 * DEPTH_MAX && !MAY_NOT_FIT.test(text)) return true
    let depth = 0
    for (let at = 0, end = 0; at < text.length; at = end) {
      end = tokenEnd(text, at)
      depth += depthChange(text[at]!)
      if (depth > DEPTH_MAX || (end - at > 5 && !scalarFitsJsonb(text.slice(at, end)))) return false
    }
    return true
  }
}

function scalarFitsJsonb(token: string): boolean {
  if (token.startsWith('"')) {
    if (!token.includes('\\u')) return true
    const value = JSON.parse(token) as string
    return !value.includes('\0') && !/\p{Cs}/u.test(value)
  }
  const [, integer = '', fraction = '', exponent = '0'] = NUMBER.exec(token) ?? []
  const shift = Number(exponent)
  return integer.length + shift <= INTEGER_DIGITS_MAX && fraction.length - shift <= FRACTION_DIGITS_MAX
}
