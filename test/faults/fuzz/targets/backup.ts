import { readFileSync } from 'node:fs'
import { crc32 } from 'node:zlib'
import { BLOCK_HEAD_BYTES, encodeBlock, PREAMBLE_BYTES } from '../../../../src/features/backup/format/blocks.ts'
import { verifyBackup } from '../../../../src/features/backup/format/index.ts'
import { FORMAT } from '../../../modules/features/backup/sample.ts'
import type { FuzzTarget } from '../fuzz.ts'

/** The reader of `flockmq backup verify` and `flockmq restore`. */
export const target: FuzzTarget = {
  samples: () => [readFileSync('test/modules/features/backup/fixtures/v1.backup')],
  // The checksums stop almost every mutation, so three inputs in four get valid ones and reach the decoders.
  run: (input) => verifyBackup(FORMAT, [crc32(input) % 4 === 0 ? input : withValidBlockChecksums(input)]),
}

function withValidBlockChecksums(input: Buffer): Buffer {
  const parts = [input.subarray(0, PREAMBLE_BYTES)]
  for (let at = PREAMBLE_BYTES; at + BLOCK_HEAD_BYTES <= input.length;) {
    const end = at + BLOCK_HEAD_BYTES + input.readUInt32BE(at + 1)
    parts.push(encodeBlock(input[at]!, input.subarray(at + BLOCK_HEAD_BYTES, end)))
    at = end
  }
  return Buffer.concat(parts)
}
