import { join } from 'node:path'
import type { Write } from '../engine.ts'
import { fileName } from '../rocksdb/file-marker.ts'
import { type LogRecord, salvageLog } from '../rocksdb/log-format.ts'
import { sequencesOf, writesIn } from '../rocksdb/write-batch.ts'
import type { CopyFindings } from './contract.ts'
import type { Inventory } from './rocksdb-inventory.ts'

export interface LoggedWrite {
  log: number
  family: number
  write: Write
  /** True if the write comes from a damaged record. It serves only to name what is lost. */
  isLost: boolean
}

/** Yields the writes of all logs in order. The caller detects a lost end by the durable marker. */
export function* readWal(directory: string, files: Inventory, findings: CopyFindings): Generator<LoggedWrite> {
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
    const name = fileName(log, 'log')
    for (const record of salvageLog(join(directory, name))) {
      const { at, state } = record
      const { first: sequence, next } = sequencesOf(record)
      if (state === 'damaged' || sequence === 0 || (hasRecords && sequence < expected!)) {
        findings.damaged(name, `has an unreadable record at byte ${at}`)
        if (expected === null) lose('some')
        if (sequence === (expected ?? sequence)) yield* loggedIn(record, log, true)
        continue
      }
      if (state === 'corrected') findings.damaged(name, `has a flipped bit after byte ${at}, which was corrected`)
      if (expected === null ? log !== logs[0] : sequence > expected)
        lose(expected === null ? 'some' : sequence - expected)
      expected = next
      hasRecords = true
      yield* loggedIn(record, log, false)
    }
  }
  if (expected === null ? logs.length > 1 : expected <= files.lastSequence) lose('the last')
}

function* loggedIn(record: LogRecord, log: number, isLost: boolean): Generator<LoggedWrite> {
  try {
    for (const { family, write } of writesIn(record)) yield { log, family, write, isLost }
  } catch (error) {
    if (!isLost) throw error
  }
}
