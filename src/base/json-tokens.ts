/** Walks JSON as text, for values that `JSON.parse` would round. */
import { isUtf8 } from 'node:buffer'

const SCALAR = /[\w+.-]+/y

export function withoutByteOrderMark(bytes: Buffer): Buffer {
  return bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf ? bytes.subarray(3) : bytes
}

/** Returns null unless the bytes are UTF-8. A byte order mark is removed. */
export function decodeText(bytes: Buffer): string | null {
  return isUtf8(bytes) ? withoutByteOrderMark(bytes).toString() : null
}

/** Returns undefined unless the text is valid JSON. */
export function tryParseJson(text: string): unknown {
  // Most payloads that are not JSON fail here, which is much cheaper than an exception.
  if (!/^\s*(?:[[{"\d-]|true|false|null)/.test(text)) return undefined
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

export function depthChange(character: string): number {
  if (character === '{' || character === '[') return 1
  return character === '}' || character === ']' ? -1 : 0
}

/** Returns the end of the string, number, literal or single other character that starts at `at` in valid JSON. */
export function tokenEnd(text: string, at: number): number {
  if (text[at] !== '"') {
    SCALAR.lastIndex = at
    return SCALAR.test(text) ? SCALAR.lastIndex : at + 1
  }
  let end = at + 1
  while (text[end] !== '"') end += text[end] === '\\' ? 2 : 1
  return end + 1
}
