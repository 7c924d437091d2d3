/**
 * Kafka's Java clients wrap Snappy-compressed data in the framing of snappy-java, which @platformatic/kafka cannot
 * read. The framing is a header followed by length-prefixed blocks:
 *
 *     magic (8 bytes) | version u32 | compatible version u32 | { length u32 | Snappy block }...
 */
import { compressionsAlgorithms } from '@platformatic/kafka'

const MAGIC = Buffer.from('\x82SNAPPY\0', 'latin1')
const HEADER_BYTES = 16

const decompressBlock = compressionsAlgorithms.snappy.decompressSync

/**
 * Patches the Kafka library so that it decompresses Snappy data with or without the framing that Java clients add.
 * Idempotent.
 */
export function acceptFramedSnappy(): void {
  Object.assign(compressionsAlgorithms.snappy, { decompressSync: decompress })
}

function decompress(data: Buffer): Buffer {
  if (!data.subarray(0, MAGIC.length).equals(MAGIC)) return decompressBlock(data)
  const blocks: Buffer[] = []
  for (let at = HEADER_BYTES; at < data.length; ) {
    const end = at + 4 + data.readUInt32BE(at)
    blocks.push(decompressBlock(data.subarray(at + 4, end)))
    at = end
  }
  return Buffer.concat(blocks)
}
