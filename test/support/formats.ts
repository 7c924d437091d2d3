import { expect, test } from 'vitest'
import { RESPONSE_CODEC } from '../../src/kv/store/transport/response-codec.ts'
import type { Codec } from '../../src/rpc/index.ts'

/**
 * Freezes the byte formats that different releases exchange over the network or on disk.
 *
 * If such a test fails, a format has changed, and this build cannot work with others. Never replace the expected bytes.
 * A field that older releases can ignore may be appended. Any other change needs a new format version, written only
 * behind a feature gate once all nodes can read it (see docs/operations/upgrading.md). Keep the old bytes here, with `encode`
 * null, for as long as they can exist on a disk or on the wire.
 */
const ADVICE =
  'Other releases use this format. Do not change these bytes: add a new format version behind a feature gate'

export interface Format<Value> {
  /** Null if this build only reads the format. */
  encode: ((value: Value) => Uint8Array) | null
  /** Null if the bytes are never decoded, such as a hash that all nodes must agree on. */
  decode: ((bytes: Uint8Array) => unknown) | null
}

/** One sample and its bytes for each member of a union, so that adding a member without a sample fails to compile. */
export type EachType<Union extends { type: string }> = {
  [Type in Union['type']]: [value: Union & { type: Type }, bytes: string]
}

/**
 * Defines one test per sample. A sample is a value without default fields, and its bytes in hexadecimal (spaces
 * allowed) or, for JSON, as text.
 */
export function frozen<Value>(
  what: string,
  format: Format<Value>,
  samples: Readonly<Record<string, readonly [value: Value, bytes: string]>>,
): void {
  test.each(Object.entries(samples))(`${what}: the encoding of "%s" is unchanged`, (_, [value, bytes]) => {
    expectFrozen(value, bytes, format)
  })
}

export function expectFrozen<Value>(value: Value, known: string, { encode, decode }: Format<Value>): void {
  const form = known.startsWith('{') ? 'utf8' : 'hex'
  const bytes = Buffer.from(form === 'hex' ? known.replaceAll(/[\s|]/g, '') : known, form)
  if (encode !== null) expect(Buffer.from(encode(value)).toString(form), ADVICE).toBe(bytes.toString(form))
  if (decode !== null) expect(withBytes(decode(bytes)), ADVICE).toEqual(withBytes(value))
}

/** Normalizes Buffers and Uint8Arrays, so that they compare as equal. */
function withBytes(value: unknown): unknown {
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (Array.isArray(value)) return value.map(withBytes)
  if (Object.getPrototypeOf(value ?? 0) !== Object.prototype) return value
  return Object.fromEntries(Object.entries(value as object).map(([name, each]) => [name, withBytes(each)]))
}

/** Adapts an RPC channel's codec to a Format. */
export function onChannel<Value>({ bytes, write, read }: Codec<Value>): Format<Value> {
  const encode = (value: Value) => {
    const target = Buffer.alloc(bytes(value))
    write(target, 0, value)
    return target
  }
  return { encode, decode: (source) => read(Buffer.from(source)) }
}

/** The encoding of range queries and their results. Field names are part of this format. */
export const STRUCTURED: Format<unknown> = {
  encode: (value) => RESPONSE_CODEC.encode([value]),
  decode: (bytes) => RESPONSE_CODEC.decode(bytes)[0],
}
