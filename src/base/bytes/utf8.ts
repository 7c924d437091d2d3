/**
 * UTF-8 encoding for hot paths. Topics and client ids are mostly short and ASCII, and for those a loop is several times
 * faster than a call to Node's native encoder (benchmark: `persistent-online`).
 */
import { Buffer } from 'node:buffer'

const LOOP_LENGTH_MAX = 48

/** Returns the size of `text` in UTF-8. */
export function utf8Length(text: string): number {
  if (text.length > LOOP_LENGTH_MAX) return Buffer.byteLength(text)
  for (let i = 0; i < text.length; i++) if (text.charCodeAt(i) > 127) return Buffer.byteLength(text)
  return text.length
}

/** Writes `text` at `offset`, and returns the number of bytes written. `target` must have space for all of them. */
export function writeUtf8(target: Uint8Array, offset: number, text: string): number {
  if (text.length > LOOP_LENGTH_MAX) return writeNative(target, offset, text)
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i)
    if (code > 127) return writeNative(target, offset, text)
    target[offset + i] = code
  }
  return text.length
}

function writeNative(target: Uint8Array, offset: number, text: string): number {
  const buffer = target instanceof Buffer ? target : Buffer.from(target.buffer, target.byteOffset, target.length)
  return buffer.write(text, offset)
}
