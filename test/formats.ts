import { expect, test } from 'vitest'
import { ANSWERS } from '../src/kv/store/transport/response-codec.ts'
import type { Codec } from '../src/rpc/index.ts'

/**
 * Bytes that one build writes and another one reads, older or newer, on another node or later on the same disk.
 *
 * Where such a test fails, the layout has changed, and nodes of this build and of others misunderstand each other. Never
 * put the new bytes in place of the old ones. Fields that older builds can leave out may come at the end; else the new layout
 * gets a new version, and is written only behind a gate, when all nodes can read it: see src/kv/meta/README.md. The old
 * bytes stay here, with `encode` null, for as long as they may be on a disk or on their way.
 */
const ADVICE =
  'Other builds have this layout: give the new one a new version and a gate, never new bytes to the old one'

export interface Format<Value> {
  /** Null: this build only reads it. */
  encode: ((value: Value) => Uint8Array) | null
  /** Null: nobody reads it back, as with a hash that all nodes must agree on. */
  decode: ((bytes: Uint8Array) => unknown) | null
}

/** For each type of a union one value and its bytes: a new type does not compile without them. */
export type EachType<Union extends { type: string }> = {
  [Type in Union['type']]: [value: Union & { type: Type }, bytes: string]
}

/**
 * A test for each of the samples: a value without defaults, and its bytes in hexadecimal with spaces as you like, or as text
 * where they are JSON.
 */
export function frozen<Value>(
  what: string,
  format: Format<Value>,
  samples: Readonly<Record<string, readonly [value: Value, bytes: string]>>,
): void {
  test.each(Object.entries(samples))(`${what}: the bytes of "%s" are what other builds know`, (_, [value, bytes]) => {
    expectFrozen(value, bytes, format)
  })
}

export function expectFrozen<Value>(value: Value, known: string, { encode, decode }: Format<Value>): void {
  const form = known.startsWith('{') ? 'utf8' : 'hex'
  const bytes = Buffer.from(form === 'hex' ? known.replaceAll(/[\s|]/g, '') : known, form)
  if (encode !== null) expect(Buffer.from(encode(value)).toString(form), ADVICE).toBe(bytes.toString(form))
  if (decode !== null) expect(withBytes(decode(bytes)), ADVICE).toEqual(withBytes(value))
}

/** Whether bytes are a Buffer makes no difference here. */
function withBytes(value: unknown): unknown {
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (Array.isArray(value)) return value.map(withBytes)
  if (Object.getPrototypeOf(value ?? 0) !== Object.prototype) return value
  return Object.fromEntries(Object.entries(value as object).map(([name, each]) => [name, withBytes(each)]))
}

/** What travels on a channel of rpc. */
export function onChannel<Value>({ bytes, write, read }: Codec<Value>): Format<Value> {
  const encode = (value: Value) => {
    const target = Buffer.alloc(bytes(value))
    write(target, 0, value)
    return target
  }
  return { encode, decode: (source) => read(Buffer.from(source)) }
}

/** What a service asks its ranges and what they answer: the names of the fields are a part of the format. */
export const STRUCTURED: Format<unknown> = {
  encode: (value) => ANSWERS.encode([value]),
  decode: (bytes) => ANSWERS.decode(bytes)[0],
}
