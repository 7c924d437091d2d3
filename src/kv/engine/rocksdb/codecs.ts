import { zstdDecompressSync } from 'node:zlib'
import { createXXHash3 } from 'hash-wasm'

/** The checksum and the compression of RocksDB's table files. */
export interface Codecs {
  /** Returns the low 32 bits of the hash. */
  xxh3(bytes: Uint8Array): number
  decompress(frame: Uint8Array, dictionary: Uint8Array): Uint8Array
}

let loaded: Promise<Codecs> | undefined

export function loadCodecs(): Promise<Codecs> {
  return (loaded ??= load())
}

async function load(): Promise<Codecs> {
  const xxh3 = await createXXHash3()
  return {
    xxh3: (bytes) => low32(xxh3.init().update(bytes).digest('binary')),
    decompress: (frame, dictionary) => zstdDecompressSync(frame, { dictionary }),
  }
}

function low32(digest: Uint8Array): number {
  return digest.reduce((value, byte) => (value << 8) | byte, 0) >>> 0
}
