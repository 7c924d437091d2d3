import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { type Edit, type File, readEdit } from '../rocksdb/manifest.ts'
import type { CopyFindings } from './contract.ts'
import type { Codecs } from './rocksdb-codecs.ts'
import { readLog } from './rocksdb-log.ts'
import { SourceFile } from './source-file.ts'

/** The files that a RocksDB directory has, and those that it should have according to what is left of its MANIFEST. */
export class Inventory {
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

  constructor(directory: string, codecs: Codecs, findings: CopyFindings) {
    const names = readdirSync(directory)
    const numbers = (pattern: RegExp): number[] =>
      names
        .flatMap((name) => pattern.exec(name)?.[1] ?? [])
        .map(Number)
        .sort((a, b) => a - b)
    this.tables = numbers(/^(\d{6,})\.sst$/)
    this.logs = numbers(/^(\d{6,})\.log$/)
    const manifests = numbers(/^MANIFEST-(\d{6,})$/)
    const current = names.includes('CURRENT') ? readCurrent(directory) : Number.NaN
    this.manifest = manifests.includes(current) ? current : (manifests.at(-1) ?? 0)
    if (manifests.length === 0) findings.damaged('MANIFEST', 'is missing')
    else {
      if (this.manifest !== current) findings.damaged('CURRENT', 'is missing or damaged')
      this.#read(directory, codecs, findings)
    }
  }

  #read(directory: string, codecs: Codecs, findings: CopyFindings): void {
    const name = `MANIFEST-${padded(this.manifest)}`
    let isDamaged = false
    for (const { at, bytes, state } of readLog(join(directory, name), codecs)) {
      const edit = state === 'damaged' ? null : readEdit(bytes)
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

/** Formats a file number as it appears in the file's name. */
export function padded(number: number): string {
  return String(number).padStart(6, '0')
}

function readCurrent(directory: string): number {
  const file = new SourceFile(join(directory, 'CURRENT'))
  const text = file.read(0, 64).toString()
  file.close()
  return Number(/^MANIFEST-(\d+)\n$/.exec(text)?.[1])
}
