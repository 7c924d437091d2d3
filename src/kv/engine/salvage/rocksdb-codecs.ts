import { createRequire } from 'node:module'
import { createCRC32, createXXHash3, type IHasher } from 'hash-wasm'
import { binaryFormat } from '../../../base/binary.ts'
import { POLYNOMIALS } from './flipped-bit.ts'

export const ROCKSDB_FORMAT = binaryFormat('a record of RocksDB', 'STORAGE_FAILED', 10, Number.POSITIVE_INFINITY)
/** The types of entries in table files. */
export const ENTRY = { delete: 0, put: 1, deleteRange: 15 } as const

/** The checksums and the compression of RocksDB's files, in WebAssembly. */
export interface Codecs {
  crc32c(bytes: Uint8Array): number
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
  const [crc, xxh3] = await Promise.all([createCRC32(POLYNOMIALS.crc32c), createXXHash3(), zstd.init()])
  const context = zstd.createDCtx()
  return {
    crc32c: (bytes) => low32(crc, bytes),
    xxh3: (bytes) => low32(xxh3, bytes),
    decompress: (frame, dictionary) => zstd.decompressUsingDict(context, frame, dictionary),
  }
}

function low32(hasher: IHasher, bytes: Uint8Array): number {
  const digest = hasher.init().update(bytes).digest('binary')
  return digest.reduce((value, byte) => (value << 8) | byte, 0) >>> 0
}
