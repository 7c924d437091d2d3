import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { SourceFile } from '../disk/source-file.ts'
import type { Write } from '../engine.ts'
import { fileName, manifestNumber, numbersOf } from '../rocksdb/file-marker.ts'
import { type LogRecord, salvageLog } from '../rocksdb/log-format.ts'
import { type Edit, type File, manifestNameIn, readEdit } from '../rocksdb/manifest.ts'
import { sequencesOf, writesIn } from '../rocksdb/write-batch.ts'
import type { CopyFindings } from './contract.ts'

/** The files that a RocksDB directory has, and those that it should have according to what is left of its MANIFEST. */
export class Inventory {
  readonly directory: string
  readonly tables: number[]
  readonly logs: number[]
  readonly familyNames = new Map<number, string>([[0, 'default']])
  readonly listed = new Map<number, File & { family: number }>()
  /** Table files that a compaction has replaced. */
  readonly obsolete = new Set<number>()
  /** For each family, the first log whose writes are not all in its table files. */
  readonly firstLogs = new Map<number, number>()
  /** The first log that any family needs. */
  firstLog = 0
  /** The sequence number of the last write that the MANIFEST knows of, and the same when the database was opened. */
  lastSequence = 0
  openingSequence = 0
  /** Each opening starts a MANIFEST, so files with higher numbers were written since. */
  readonly manifest: number
  isIntact = false

  constructor(directory: string, findings: CopyFindings) {
    const names = readdirSync(directory)
    this.directory = directory
    this.tables = numbersOf(names, 'sst')
    this.logs = numbersOf(names, 'log')
    const manifests = names.filter((name) => /^MANIFEST-\d+$/.test(name))
    const current = readCurrent(directory)
    manifests.sort((a, b) => manifestNumber(a) - manifestNumber(b))
    const name = manifests.find((each) => each === current) ?? manifests.at(-1)
    this.manifest = manifestNumber(name ?? '')
    if (name === undefined) findings.damaged('MANIFEST', 'is missing')
    else {
      if (name !== current) findings.damaged('CURRENT', 'is missing or damaged')
      this.#read(name, findings)
    }
  }

  #read(name: string, findings: CopyFindings): void {
    let isDamaged = false
    for (const { at, payloads, state } of salvageLog(join(this.directory, name))) {
      const edit = state === 'damaged' ? null : readEdit(payloads)
      if (state === 'corrected') findings.damaged(name, `has a flipped bit after byte ${at}, which was corrected`)
      if (edit === null) findings.damaged(name, `has an unreadable record at byte ${at}`)
      else this.#apply(edit)
      isDamaged ||= edit === null
    }
    const isShort =
      this.familyNames.size === 1 || this.tables.some((each) => each < this.manifest && !this.#knows(each))
    if (isShort && !isDamaged) findings.damaged(name, 'is incomplete')
    this.isIntact = !isDamaged && !isShort
  }

  #knows(table: number): boolean {
    return this.listed.has(table) || this.obsolete.has(table)
  }

  #apply({ family, name, deleted, added, log, minLog, lastSequence }: Edit): void {
    if (name !== null) this.familyNames.set(family, name)
    for (const number of deleted) {
      this.listed.delete(number)
      this.obsolete.add(number)
    }
    for (const [number, file] of added) {
      this.listed.set(number, { family, ...file })
      this.obsolete.delete(number)
    }
    this.lastSequence = Math.max(this.lastSequence, lastSequence ?? 0)
    this.firstLog = Math.max(this.firstLog, minLog ?? 0)
    if (log === undefined) return
    this.firstLogs.set(family, log)
    if (log <= this.manifest && deleted.length === 0) this.openingSequence = this.lastSequence
  }
}

function readCurrent(directory: string): string | undefined {
  using file = new SourceFile(join(directory, 'CURRENT'))
  return manifestNameIn(file.read(0, 64).toString())
}

interface LoggedWrite {
  log: number
  family: number
  write: Write
  /** True if the write comes from a damaged record. It serves only to name what is lost. */
  isLost: boolean
}

/** Yields the writes of all logs in order. The caller detects a lost end by the durable marker. */
export function* readWal(files: Inventory, findings: CopyFindings): Generator<LoggedWrite> {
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
    for (const record of salvageLog(join(files.directory, name))) {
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
