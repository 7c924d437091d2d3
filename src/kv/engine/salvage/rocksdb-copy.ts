import { join } from 'node:path'
import { LAZY_KEY_SPACE_NAMES } from '../../key-spaces.ts'
import { BATCH_HEADER_BYTES, DELETE, INTERNAL_FAMILY_INDEX, LAST_BATCH_KEY, PUT, writesOf } from '../disk/layout.ts'
import { isReference, sharedKeyOf } from '../disk/value-dedup.ts'
import { FAMILIES, type Family, type Write } from '../engine.ts'
import { type Codecs, loadCodecs } from '../rocksdb/codecs.ts'
import { fileName } from '../rocksdb/file-marker.ts'
import { INTERNAL_FAMILY, PENDING_KEY } from '../rocksdb/layout.ts'
import { mergeTables, Table, type TableListener } from '../rocksdb/table.ts'
import { COLUMN_NAMES } from '../rocksdb/tuning.ts'
import type { CopyFindings, Loss } from './contract.ts'
import { Inventory, readWal } from './rocksdb-inventory.ts'
import { type Scratch, STAGING } from './scratch.ts'

interface Source {
  family: string
  table: Table
  listener: TableListener
}

/** Copies a RocksDB database: its table files merged by sequence number, and then its write-ahead log. */
export class RocksCopy {
  readonly #scratch: Scratch
  readonly #findings: CopyFindings
  readonly #files: Inventory
  readonly #withLosses = new Set<string>()
  readonly #withReferences = new Set<Family>()
  /** The number of batches that ended since a pending batch was stored, including that one. */
  #sincePending = 0

  constructor(directory: string, scratch: Scratch, findings: CopyFindings) {
    this.#scratch = scratch
    this.#findings = findings
    this.#files = new Inventory(directory, findings)
  }

  async run(): Promise<void> {
    if (!this.#files.isIntact) {
      this.#findings.unknown(
        'all table files were read, but only an intact MANIFEST proves that none is missing or obsolete',
      )
    }
    await this.#copyTables()
    await this.#copyLog()
    this.#finishPendingBatch()
    await this.#resolveReferences()
  }

  async #copyTables(): Promise<void> {
    const { tables, listed, obsolete } = this.#files
    const codecs = await loadCodecs()
    const sources: Source[] = []
    for (const number of tables.filter((each) => !obsolete.has(each))) {
      sources.push(...this.#survey(number, codecs))
      await this.#scratch.flush()
    }
    for (const [number, { family, firstKey, lastKey }] of listed) {
      if (tables.includes(number)) continue
      this.#findings.damaged(fileName(number, 'sst'), 'is missing')
      this.#lose(this.#nameOf(family), { first: firstKey, last: lastKey })
    }
    for (const family of COLUMN_NAMES) {
      for (const { key, value } of mergeTables(sources.filter((each) => each.family === family))) {
        this.#add(family, { type: 'put', key, value })
        if (this.#scratch.isFull) await this.#scratch.flush()
      }
    }
  }

  /** A file that the MANIFEST does not list is used too: it repeats other files, or the MANIFEST has lost its end. */
  #survey(number: number, codecs: Codecs): Source[] {
    const name = fileName(number, 'sst')
    const damaged = (problem: string): void => this.#findings.damaged(name, problem)
    const listed = this.#files.listed.get(number)
    const table = new Table(join(this.#files.directory, name), codecs)
    if (table.family !== null) this.#files.familyNames.set(table.family.id, table.family.name)
    const family = table.family?.name ?? (listed && this.#nameOf(listed.family))
    if (family === undefined) {
      // With an intact MANIFEST, this is the output of an interrupted flush or compaction.
      if (!this.#files.isIntact) damaged('was left out, because nothing shows which kind of data it holds')
      return []
    }
    const whole = { first: listed?.firstKey, last: listed?.lastKey }
    if (listed && listed.bytes !== table.size) damaged(`has ${table.size} of ${listed.bytes} bytes`)
    if (listed && (table.number ?? number) !== number) {
      damaged('has the content of another file')
      this.#lose(this.#nameOf(listed.family), whole)
      return []
    }
    if (!table.hasAllDeletions) {
      damaged('has lost its list of bulk deletions')
      if (isCopied(family)) this.#findings.undeleted({ family, ...whole })
    }
    const listener: TableListener = {
      corrected: (at) => damaged(`has a flipped bit after byte ${at}, which was corrected`),
      unreadable: (at, first, last) => {
        damaged(`has unreadable blocks from byte ${at}`)
        this.#lose(family, { first: first ?? whole.first, last: last ?? whole.last })
      },
    }
    return [{ family, table, listener }]
  }

  async #copyLog(): Promise<void> {
    for (const { log, family: id, write, isLost } of readWal(this.#files, this.#findings)) {
      const family = this.#nameOf(id)
      if (log < (this.#files.firstLogs.get(id) ?? 0) && !this.#withLosses.has(family)) continue
      if (!isLost) this.#add(family, write)
      else if (write.type === 'deleteRange') this.#lose(family, { first: write.start, last: write.end })
      else this.#lose(family, { first: write.key, last: write.key })
      if (this.#scratch.isFull) await this.#scratch.flush()
    }
    await this.#scratch.flush()
  }

  /** Completes a batch that was being executed in steps, unless a later batch shows that it was finished. */
  #finishPendingBatch(): void {
    const batch = this.#scratch.engine.get(STAGING, PENDING_KEY)
    if (batch === undefined || this.#sincePending > 1) return
    for (const { type, family, key, value } of writesOf(batch, BATCH_HEADER_BYTES, batch.length)) {
      const name = family === INTERNAL_FAMILY_INDEX ? INTERNAL_FAMILY : FAMILIES[family]!
      if (type === PUT) this.#add(name, { type: 'put', key, value })
      else this.#add(name, type === DELETE ? { type: 'delete', key } : { type: 'deleteRange', start: key, end: value })
    }
  }

  async #resolveReferences(): Promise<void> {
    for (const family of this.#withReferences) {
      for await (const { key, value } of this.#scratch.rows(family)) {
        if (!isReference(value)) continue
        const shared = this.#scratch.engine.get(STAGING, sharedKeyOf(value))
        this.#scratch.add(family, shared === undefined ? { type: 'delete', key } : { type: 'put', key, value: shared })
        if (shared === undefined) this.#lose(family, { first: key, last: key })
      }
    }
  }

  #add(family: string, write: Write): void {
    if (isCopied(family)) {
      if (write.type === 'put' && isReference(write.value)) this.#withReferences.add(family)
      this.#scratch.add(family, write)
    }
    if (family !== INTERNAL_FAMILY) return
    if (write.type === 'put' && PENDING_KEY.equals(write.key)) this.#sincePending = 0
    if (write.type === 'put' && LAST_BATCH_KEY.equals(write.key)) this.#sincePending++
    this.#scratch.add(STAGING, write)
  }

  #lose(family: string, span: Omit<Loss, 'family'>): void {
    this.#withLosses.add(family)
    if (isCopied(family)) this.#findings.lost({ family, ...span })
  }

  /**
   * A family that neither the MANIFEST nor a table file names is known by the order of creation. The families of unused
   * key spaces are created again at each start, with new ids.
   */
  #nameOf(id: number): string {
    const { familyNames } = this.#files
    const known = familyNames.get(id) ?? PERMANENT[id - 1]
    if (known !== undefined) return known
    const unused = LAZY_KEY_SPACE_NAMES.filter((name) => ![...familyNames.values()].includes(name))
    return unused[(id - 1 - PERMANENT.length) % unused.length] ?? ''
  }
}

const PERMANENT = COLUMN_NAMES.slice(0, COLUMN_NAMES.indexOf(INTERNAL_FAMILY))

function isCopied(family: string): family is Family {
  return family !== STAGING && FAMILIES.includes(family as Family)
}
