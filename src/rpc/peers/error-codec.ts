import { BrokerError, ERRORS, type ErrorCode } from '../../base/errors.ts'
import type { Codec } from '../contract.ts'

const MESSAGE_CHARS_MAX = 2_000
const HINT_CHARS_MAX = 32_768

/**
 * Encodes a {@link BrokerError} as JSON for an RPC response. Its retry data, such as the current leader, may contain
 * byte arrays, and is omitted if it is too large. The code CLOSED is sent as UNAVAILABLE, because the caller can still
 * try another node.
 */
export const errorCodec: Codec<BrokerError> = {
  bytes: (error) => Buffer.byteLength(encode(error)),
  write: (target, offset, error) => void target.write(encode(error), offset),
  read: (source) => decode(source.toString()),
}

/**
 * The most recently encoded error and its JSON text. It is cached because the codec is asked first for an error's size
 * and then for its bytes.
 */
let last: { error: BrokerError; text: string } | null = null

function encode(error: BrokerError): string {
  if (last?.error === error) return last.text
  const hint = JSON.stringify(pack(error.hint))
  const text = JSON.stringify({
    code: error.code === 'CLOSED' ? 'UNAVAILABLE' : error.code,
    message: error.message.slice(0, MESSAGE_CHARS_MAX),
    hint: hint !== undefined && hint.length <= HINT_CHARS_MAX ? JSON.parse(hint) : null,
  })
  last = { error, text }
  return text
}

function decode(text: string): BrokerError {
  try {
    const { code, message, hint } = JSON.parse(text)
    if (typeof code === 'string' && typeof message === 'string') {
      // A newer peer may send an unknown code. Treat it as UNAVAILABLE, which assumes that the request may have been
      // applied.
      return Object.hasOwn(ERRORS, code)
        ? new BrokerError(code as ErrorCode, message, { hint: unpack(hint) })
        : new BrokerError('UNAVAILABLE', `${message} (${code})`)
    }
  } catch {
    // The peer's error response is not valid JSON. Fall through and return a generic UNAVAILABLE error.
  }
  return new BrokerError('UNAVAILABLE', 'An RPC to another node failed, and its error response cannot be decoded')
}

/**
 * Makes an error's retry data, such as the current leader, encodable as JSON. A byte array becomes `{ $bytes: <base64>
 * }`. To avoid a clash with that, keys that start with `$` get a second `$`.
 */
function pack(value: unknown): unknown {
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString('base64') }
  if (Array.isArray(value)) return value.map(pack)
  if (typeof value !== 'object' || value === null) return typeof value === 'bigint' ? Number(value) : value
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [name.startsWith('$') ? `$${name}` : name, pack(each)]),
  )
}

function unpack(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(unpack)
  if (typeof value !== 'object' || value === null) return value
  if ('$bytes' in value && typeof value.$bytes === 'string') return new Uint8Array(Buffer.from(value.$bytes, 'base64'))
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [name.startsWith('$$') ? name.slice(1) : name, unpack(each)]),
  )
}
