import type { Codec } from '../contract.ts'

/**
 * A codec for RPC messages that are raw bytes. A received value is not copied: it shares memory with the frame that
 * carried it.
 */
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
