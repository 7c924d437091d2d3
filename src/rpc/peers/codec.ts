import type { Codec } from '../contract.ts'

/** Passes bytes through unchanged. Received values are views into their frame. */
export const bytesCodec: Codec<Uint8Array> = {
  bytes: (value) => value.length,
  write: (target, offset, value) => target.set(value, offset),
  read: (source) => source,
}

/** A JSON codec for small control messages. It does not support binary values. */
export function jsonCodec<Value>(): Codec<Value> {
  return {
    bytes: (value) => Buffer.byteLength(JSON.stringify(value)),
    write: (target, offset, value) => void target.write(JSON.stringify(value), offset),
    read: (source) => JSON.parse(source.toString()) as Value,
  }
}
