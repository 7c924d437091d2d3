/**
 * Reads the write-ahead log. Each write takes one sequence number, so a gap shows how many are lost.
 *
 *     record  first sequence number u64 LE | number of writes u32 LE | { tag u8 | [family varint] | key | [value] }
 */
import { join } from 'node:path'
import { BinaryReader } from '../../../base/binary.ts'
import type { Write } from '../engine.ts'
import type { CopyFindings } from './contract.ts'
import { type Codecs, ROCKSDB_FORMAT } from './rocksdb-codecs.ts'
import { type Inventory, padded } from './rocksdb-inventory.ts'
import { readLog } from './rocksdb-log.ts'

const HEADER_BYTES = 12
const TAGS: Partial<Record<number, [type: Write['type'], hasFamily: boolean]>> = {
  0: ['delete', false],
  1: ['put', false],
  4: ['delete', true],
  5: ['put', true],
  14: ['deleteRange', true],
  15: ['deleteRange', false],
}

export interface LoggedWrite {
  log: number
  family: number
  write: Write
  /** True if the write comes from a damaged record. It serves only to name what is lost. */
  isLost: boolean
}

/** Yields the writes of all logs in order. The caller detects a lost end by the durable marker. */
export function* readWal(
  directory: string,
  files: Inventory,
  codecs: Codecs,
  findings: CopyFindings,
): Generator<LoggedWrite> {
  const logs = files.logs.filter((log) => log >= files.firstLog)
  const wasTrimmed = files.firstLog > files.manifest
  const lose = (count: number | string): void =>
    findings.unknown(`${count} writes are missing from the write-ahead log`)
  let expected = files.isIntact && !wasTrimmed ? files.openingSequence + 1 : null
  if (logs.length === 0 || (wasTrimmed && logs[0] !== files.firstLog)) {
    findings.damaged('*.log', 'a file of the write-ahead log is missing')
    if (wasTrimmed) lose('some')
  }
  let hasRecords = false
  for (const log of logs) {
    const name = `${padded(log)}.log`
    for (const { at, bytes, state } of readLog(join(directory, name), codecs)) {
      const sequence = bytes.length < HEADER_BYTES ? 0 : bytes.readUIntLE(0, 6)
      if (state === 'damaged' || sequence === 0 || (hasRecords && sequence < expected!)) {
        findings.damaged(name, `has an unreadable record at byte ${at}`)
        if (expected === null) lose('some')
        if (sequence === (expected ?? sequence)) yield* writesIn(bytes, log, true)
        continue
      }
      if (state === 'corrected') findings.damaged(name, `has a flipped bit after byte ${at}, which was corrected`)
      if (expected === null ? log !== logs[0] : sequence > expected)
        lose(expected === null ? 'some' : sequence - expected)
      expected = sequence + bytes.readUInt32LE(8)
      hasRecords = true
      yield* writesIn(bytes, log, false)
    }
  }
  if (expected === null ? logs.length > 1 : expected <= files.lastSequence) lose('the last')
}

function* writesIn(bytes: Buffer, log: number, isLost: boolean): Generator<LoggedWrite> {
  const reader = new BinaryReader(bytes.subarray(HEADER_BYTES), ROCKSDB_FORMAT)
  try {
    while (!reader.done) {
      const [type, hasFamily] = TAGS[reader.u8()] ?? []
      if (type === undefined) throw new Error(`${padded(log)}.log has a write of an unknown type`)
      const [family, key] = [hasFamily ? reader.varint() : 0, reader.bytes()]
      const value = type === 'delete' ? key : reader.bytes()
      const write = type === 'deleteRange' ? { type, start: key, end: value } : { type, key, value }
      yield { log, family, write, isLost }
    }
  } catch (error) {
    if (!isLost) throw error
  }
}
