/** Reads whole files and streams up to a limit. The size is counted while reading, because a pipe or device has none. */
import { closeSync, createReadStream, openSync, readSync } from 'node:fs'

const CHUNK_BYTES = 64 * 1024

/** Maximum size of a file with certificates, keys or revocation lists. The last can be large. */
export const PEM_BYTES_MAX = 64 * 1024 * 1024

/** Reads a stream to its end. Throws, and destroys the stream, as soon as it exceeds `bytesMax`. */
export async function readBounded(source: AsyncIterable<Uint8Array>, bytesMax: number): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let total = 0
  for await (const chunk of source) {
    if ((total += chunk.length) > bytesMax) throw tooLarge(bytesMax)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

export function readBoundedFile(path: string, bytesMax: number): Promise<Buffer> {
  return readBounded(createReadStream(path, { highWaterMark: 16 * CHUNK_BYTES }), bytesMax)
}

export function readBoundedFileSync(path: string, bytesMax: number): Buffer {
  const descriptor = openSync(path, 'r')
  try {
    const chunks: Buffer[] = []
    for (let total = 0; total <= bytesMax; ) {
      const chunk = Buffer.allocUnsafe(CHUNK_BYTES)
      const length = readSync(descriptor, chunk)
      if (length === 0) return Buffer.concat(chunks)
      chunks.push(chunk.subarray(0, length))
      total += length
    }
    throw tooLarge(bytesMax)
  } finally {
    closeSync(descriptor)
  }
}

function tooLarge(bytesMax: number): Error {
  return new Error(`it is larger than ${bytesMax} bytes`)
}
