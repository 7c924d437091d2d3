/** Corrects one flipped bit in a block of a table file: see `correction.ts`. */
import { open } from 'node:fs/promises'
import { errorMessage } from '../../../base/errors.ts'
import { serveCall } from '../disk/blocking-call.ts'
import { loadCodecs } from './codecs.ts'
import { correctBlock, TRAILER_BYTES } from './table-blocks.ts'

export interface CorrectionRequest {
  path: string
  offset: number
  bodyBytes: number
  /** The stored checksum as RocksDB reports it, without the file's salt. */
  checksum: number
}

async function correct({ path, offset, bodyBytes, checksum }: CorrectionRequest): Promise<boolean> {
  const codecs = await loadCodecs()
  const file = await open(path, 'r+')
  try {
    const block = Buffer.alloc(bodyBytes + TRAILER_BYTES)
    await file.read(block, 0, block.length, offset)
    const at = correctBlock(block, (block.readUInt32LE(bodyBytes + 1) - checksum) >>> 0, codecs)
    if (at === null) return false
    await file.write(block, at, 1, offset + at)
    await file.datasync()
    return true
  } finally {
    await file.close()
  }
}

serveCall((request: CorrectionRequest) => correct(request).catch(errorMessage))
