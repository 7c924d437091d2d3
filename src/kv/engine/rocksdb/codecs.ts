import { createRequire } from 'node:module'
import { createXXHash3 } from 'hash-wasm'

/** The checksum and the compression of RocksDB's table files, in WebAssembly. */
export interface Codecs {
  /** Returns the low 32 bits of the hash. */
  xxh3(bytes: Uint8Array): number
  decompress(frame: Uint8Array, dictionary: Uint8Array): Uint8Array
}

interface Zstd {
  init(): Promise<void>
  createDCtx(): number
  decompressUsingDict(context: number, frame: Uint8Array, dictionary: Uint8Array): Uint8Array
}

const require = createRequire(import.meta.url)
let loaded: Promise<Codecs> | undefined

export function loadCodecs(): Promise<Codecs> {
  return (loaded ??= load())
}

async function load(): Promise<Codecs> {
  // Node.js 20 has no Zstandard.
  const zstd: Zstd = require('@bokuweb/zstd-wasm')
  const [xxh3] = await Promise.all([createXXHash3(), zstd.init()])
  const context = zstd.createDCtx()
  return {
    xxh3: (bytes) => low32(xxh3.init().update(bytes).digest('binary')),
    decompress: (frame, dictionary) => zstd.decompressUsingDict(context, frame, dictionary),
  }
}

function low32(digest: Uint8Array): number {
  return digest.reduce((value, byte) => (value << 8) | byte, 0) >>> 0
}
