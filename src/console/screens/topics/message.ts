/** Decodes payloads for display. */
import { tryReadJson } from '../../../domain/payload/json.ts'
import type { Result } from '../../api/index.ts'

export type Message = Result<'GET /tenants/{tenant}/retained/message'>

const HEX_ROW_BYTES = 16
/**
 * Maximum indentation depth when a JSON payload is formatted. Without a limit, the text could grow quadratically with
 * the nesting depth.
 */
const INDENT_MAX = 16
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g

export function bytesOf({ payload = '', payloadBase64 }: Message): Uint8Array {
  if (payloadBase64 === undefined) return new TextEncoder().encode(payload)
  return Uint8Array.from(atob(payloadBase64), (character) => character.charCodeAt(0))
}

export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(' ')
}

/** Formats bytes as rows of an offset, hexadecimal values and ASCII. */
export function hexDump(bytes: Uint8Array): string {
  const rows: string[] = []
  for (let at = 0; at < bytes.length; at += HEX_ROW_BYTES) {
    const row = bytes.subarray(at, at + HEX_ROW_BYTES)
    const ascii = Array.from(row, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.')).join('')
    rows.push(`${at.toString(16).padStart(4, '0')}  ${hexOf(row).padEnd(HEX_ROW_BYTES * 3)} ${ascii}`)
  }
  return rows.join('\n')
}

/** Indents JSON, or returns null for other text. It copies the tokens, because parsing would round large integers. */
export function indentJson(text: string | undefined): string | null {
  const json = tryReadJson(text ?? '')
  if (json === null) return null
  let depth = 0
  const newline = (change: number) => {
    depth += change
    return `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`
  }
  const tokens = Array.from(json.source.matchAll(JSON_TOKEN), ([token]) => {
    if (token === '{' || token === '[') return token + newline(1)
    if (token === '}' || token === ']') return newline(-1) + token
    return token === ',' ? token + newline(0) : token === ':' ? ': ' : token
  })
  return tokens.join('')
}
