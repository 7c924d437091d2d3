import { asBuffer } from '../bytes/binary.ts'
import { isMapping } from '../options/mapping.ts'

/** Returns null for anything but JSON. The parser's error is dropped, because it quotes the input, which may be secret. */
export function jsonOrNull(json: string | Uint8Array): unknown {
  try {
    return JSON.parse(typeof json === 'string' ? json : asBuffer(json).toString())
  } catch {
    return null
  }
}

/** Returns the fields of a JSON object. Any other input has none. */
export function jsonFields(json: string | Uint8Array): Record<string, unknown> {
  const value = jsonOrNull(json)
  return isMapping(value) ? value : {}
}
