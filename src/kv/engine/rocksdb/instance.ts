import { statfs } from 'node:fs/promises'
import { join } from 'node:path'
import type Binding from 'rocksdb/binding.js'
import type { Column, Columns, Database, OpenOptions } from 'rocksdb/binding.js'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { type Clock, systemClock } from '../../../base/time/clock.ts'
import { isBulk, LAZY_KEY_SPACE_NAMES } from '../../key-spaces.ts'
import { type Damage, DamageError, type DamageLog, damagedRecord, type ReadOptions, STRICT } from '../damage.ts'
import { DiskEngine } from '../disk/disk-engine.ts'
import { DiskMonitor } from '../disk/disk-monitor.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { isEnvironmentError, openFailed, readFailed } from '../disk/errors.ts'
import { type DiskEngineOptions, GroupCommit } from '../disk/group-commit.ts'
import { HOLES_KEY, HoleCursor, Holes } from '../disk/holes.ts'
import { encodeNumber, LAST_BATCH_KEY } from '../disk/layout.ts'
import type { Opened } from '../disk/storage-worker.ts'
import { isReference, sharedKeyOf } from '../disk/value-dedup.ts'
import type { InternalPut } from '../disk/write-group.ts'
import { WorkerWriter } from '../disk/writer.ts'
import {
  type Batch,
  type Bounds,
  type Cursor,
  type Engine,
  type EngineStats,
  FAMILIES,
  type Family,
  type Scan,
} from '../engine.ts'
import { readFirst } from '../scan.ts'
import { BadBlocks } from './bad-blocks.ts'
import { BitCorrection } from './correction.ts'
import { corruptionOf } from './corruption.ts'
import { type CursorSource, RocksCursor } from './cursor.ts'
import { closeDatabase, openDatabase, readRows, readValue } from './database.ts'
import { ERASURE_KEYS, Erasures } from './erasures.ts'
import { FileMarker } from './file-marker.ts'
import { type DatabaseFiles, NO_FILES, readDatabaseFiles } from './files.ts'
import { INTERNAL_FAMILY, STATE_BYTES, STATE_FLUSHES, STATE_VERSION } from './layout.ts'
import type { DroppedTable } from './linked-copy.ts'
import { LogLimit } from './log-limit.ts'
import { Manifest } from './manifest.ts'
import type { MendSource } from './mend.ts'
import { loadBinding } from './platform.ts'
import { freeLogPreallocation } from './preallocation.ts'
import { Prefetcher } from './prefetcher.ts'
import { FamilyCache, ReadCache } from './read-cache.ts'
import { Reclaimer, runPassOnThread } from './reclaimer.ts'
import { type ColumnName, headroomBytesMax, needsBulkQueues, openOptions, type TuningOptions } from './tuning.ts'
import { Usage } from './usage.ts'
import { ValueGc } from './value-gc.ts'
import { Writeback } from './writeback.ts'

export interface RocksOptions extends DiskEngineOptions {
  tuning?: TuningOptions
  /**
   * Extra bytes allowed before deduplicated values are garbage collected. A collection starts when their total size
   * exceeds twice the size known to be in use, plus this amount. Default 64 MiB.
   */
  sharedSlackBytes?: number
  /**
   * Scans prefetch data from disk only if the column family's files are larger than this many bytes. Smaller families
   * fit in the page cache and do not need it. Default 256 MiB.
   */
  prefetchFromBytes?: number
}

/** The default values of the RocksDB engine's options. */
const READ_CACHE_BYTES = 32 * 1024 * 1024
const PREFETCH_FROM_BYTES = 256 * 1024 * 1024
/**
 * The largest batched read that uses the read cache. Such a batch is a lookup that tends to be repeated, like that of a
 * reconnecting client. Larger batches read queued messages once, and would evict useful entries.
 */
const CACHED_BATCH_KEYS_MAX = 2
/** The size in bytes of the cache for deduplicated values, which are stored once and referenced by many keys. */
const SHARED_CACHE_BYTES = 4 * 1024 * 1024
/**
 * A read blocks while the storage thread is in the middle of a batch that it writes in several steps. This is the
 * longest time in ms that the read sleeps before it checks again whether the batch is complete.
 */
const STEP_WAIT_MS = 1_000

/** One open RocksDB database and its writer thread. Reads run on the caller's thread. */
export class RocksInstance extends DiskEngine implements Engine, MendSource {
  /** The number of durable batches that were missing at startup. */
  readonly lost: number
  readonly damage: DamageLog
  readonly #holes: Holes
  readonly #badBlocks: BadBlocks
  readonly #correction: BitCorrection
  readonly #marker: FileMarker
  readonly #tuning: TuningOptions
  readonly #binding: typeof Binding
  readonly #database: Database
  readonly #columns: Columns
  readonly #directory: string
  readonly #writer: WorkerWriter
  readonly #shared: Int32Array
  readonly #monitor: DiskMonitor<DatabaseFiles>
  readonly #usage: Usage
  readonly #cache: ReadCache
  protected readonly commit: GroupCommit
  /**
   * A cache of recently read deduplicated values, which are stored once and referenced by many keys. They are
   * immutable, so it needs no invalidation.
   */
  readonly #sharedValues = new FamilyCache(SHARED_CACHE_BYTES)
  readonly #valueGc: ValueGc
  readonly #erasures: Erasures
  readonly #reclaimer: Reclaimer
  /** Set to 1 to end a running pass of the reclaimer. */
  readonly #stopPass = new Int32Array(new SharedArrayBuffer(4))
  readonly #writeback: Writeback
  readonly #prefetcher: Prefetcher
  readonly #prefetchFromBytes: number
  readonly #cursors = new Set<RocksCursor>()
  /** True once the database is closing or closed. A native read would then crash the process. */
  #released = false
  #isRetired = false

  private constructor(parts: Parts) {
    super()
    this.#binding = parts.binding
    this.#database = parts.database
    this.#columns = parts.columns
    this.#writer = parts.writer
    this.#shared = parts.shared
    this.#monitor = parts.monitor
    const { binding, database, monitor } = parts
    this.damage = parts.damage
    this.#holes = parts.holes
    this.#marker = parts.marker
    this.#tuning = parts.options.tuning ?? {}
    this.#badBlocks = new BadBlocks({ ...parts, path: parts.options.path })
    this.#correction = new BitCorrection(join(parts.options.path, 'rocksdb'), parts.damage)
    const cursor = (family: Family) => this.cursor(family, {}, STRICT)
    this.#usage = new Usage({ binding, database, monitor, tuning: this.#tuning, cursor })
    this.#cache = new ReadCache(parts.options.tuning?.readCacheBytes ?? READ_CACHE_BYTES)
    const { hangMs, fatal, path, tuning = {}, clock = systemClock } = parts.options
    this.#directory = join(path, 'rocksdb')
    this.#writeback = new Writeback({
      folder: this.#directory,
      clock,
      oldestOutput: () => Number(binding.db_get_property(database, 'rocksdb.min-obsolete-sst-number-to-keep')),
    })
    const logLimit = new LogLimit(tuning)
    this.#prefetcher = new Prefetcher(binding.db_get_handle(database))
    this.#prefetchFromBytes = parts.options.prefetchFromBytes ?? PREFETCH_FROM_BYTES
    this.commit = new GroupCommit({
      writer: parts.writer,
      clock: parts.options.clock ?? systemClock,
      number: parts.opened.number,
      hangMs,
      fatal,
      share: (familyIndex, bytes) => this.#valueGc.add(familyIndex, bytes),
      begin: (batches) => this.#cache.begin(batches),
      onWritten: (group) => {
        this.#cache.onWritten()
        this.#badBlocks.onWritten(group.batches)
        this.#usage.onWritten(group)
        monitor.onWritten(group.used)
        this.#writeback.wrote(group.used)
        Atomics.or(this.#shared, STATE_FLUSHES, logLimit.onWritten(group))
        if (group.sharedId > 0) this.#valueGc.onWritten(group.sharedId)
        for (let i = 0; i < FAMILIES.length; i++) {
          if (group.familyBytes[i] === 0) continue
          this.#erasures.onWritten(FAMILIES[i]!, group.familyBytes[i]!)
          this.#reclaimer.onWritten(FAMILIES[i]!)
        }
      },
    })
    this.#valueGc = new ValueGc(
      {
        binding,
        database,
        internal: this.#columns[INTERNAL_FAMILY]!,
        clock: parts.options.clock ?? systemClock,
        column: (familyIndex) => this.#column(FAMILIES[familyIndex]!),
        remove: (keys) => this.commit.removeInternal(keys).then(() => this.#reclaimer.onWritten(INTERNAL_FAMILY)),
        openCursors: () => this.#openCursors(),
        onDamage: (reason) => this.damage.report({ family: null, reason }),
      },
      parts.options.sharedSlackBytes,
    )
    this.#erasures = new Erasures({
      clock,
      rows: readErasures(parts),
      collectShared: () => this.#valueGc.collectAll(),
      isEmpty: (family, span) => this.#isEmpty(family, span),
      fileBytes: (family) => monitor.engineStats.families[family]?.bytes ?? 0,
      remove: (keys) => this.commit.removeInternal(keys),
    })
    const pass = { handle: binding.db_get_handle(database), directory: this.#directory, tuning }
    this.#reclaimer = new Reclaimer({
      clock,
      tuning,
      files: () => monitor.engineStats,
      shared: this.#valueGc,
      erasures: this.#erasures,
      runPass: (work) => runPassOnThread({ ...pass, ...work, unused: this.#unusedKeySpaces(), stop: this.#stopPass }),
    })
    this.lost = parts.opened.lost
  }

  /** Opens or creates the database. Rejects with STORAGE_FAILED and the reason if it cannot be used. */
  static async open(options: RocksOptions, damage: DamageLog): Promise<RocksInstance> {
    const { path, acceptLoss = false } = options
    const directory = join(path, 'rocksdb')
    const binding = await loadBinding()
    try {
      const { totalBytes, freeBytes } = diskSpace(await statfs(path))
      const stored = await storedFamilies(directory)
      const tuning: TuningOptions = { diskBytes: totalBytes, ...options.tuning }
      tuning.hasBulkQueues ??= needsBulkQueues(tuning, { inboxBytes: stored.inbox?.bytes ?? 0, freeBytes })
      const { database, columns } = await openDatabase(binding, directory, openOptions(tuning, stored))
      const shared = new Int32Array(new SharedArrayBuffer(STATE_BYTES))
      const setup = {
        worker: new URL('./worker.ts', import.meta.url),
        markerPath: join(path, 'durable'),
        acceptLoss,
        data: { handle: binding.db_get_handle(database), state: shared, tuning, tolerant: damage.tolerant },
      }
      try {
        // A compaction may have met damage already. The database can still be read, and the first write reports that.
        await freeLogPreallocation(binding, database, directory).catch(unlessDamage)
        const column = columns[INTERNAL_FAMILY]!
        const holes = new Holes(binding.db_get_many_sync(database, [HOLES_KEY], { column })[0])
        for (const hole of holes.list) damage.report(hole)
        let engine: RocksInstance | null = null
        const { writer, opened } = await WorkerWriter.open(setup, (error) => {
          if (engine !== null) engine.commit.fail(error)
        })
        const [manifest, marker] = [new Manifest(directory), new FileMarker(directory)]
        const monitor = watchFiles(path, { manifest, marker }, tuning, options.clock ?? systemClock)
        await monitor.start()
        await marker.update(manifest)
        engine = new RocksInstance({
          options: { ...options, tuning },
          binding,
          database,
          columns,
          writer,
          shared,
          monitor,
          opened,
          damage,
          holes,
          manifest,
          marker,
        })
        return engine
      } catch (error) {
        await closeDatabase(binding, database).catch(() => {})
        throw error
      }
    } catch (cause) {
      throw openFailed(path, cause as Error)
    }
  }

  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined {
    let damage: Damage | undefined
    try {
      const value = options?.verify ? this.#getStored(family, key) : this.#getCached(family, key)
      if (value !== undefined) return value
      damage = this.#holes.at(family, key)
    } catch (error) {
      if (error instanceof DamageError) damage = error.damage
      else if (error instanceof BrokerError) throw error
      else if (this.#correction.correct(error)) return this.get(family, key, options)
      else {
        this.#badBlocks.locate(family, key, error)
        damage = this.#holes.at(family, key)
      }
    }
    if (damage !== undefined) this.damage.meet(damage, options)
    return undefined
  }

  getMany(family: Family, keys: readonly Uint8Array[], options?: ReadOptions): (Uint8Array | undefined)[] {
    try {
      if (this.#holes.list.length === 0 && !options?.verify) return this.#getManyCached(family, keys)
    } catch {
      // The single reads find the key that fails.
    }
    return keys.map((key) => this.get(family, key, options))
  }

  cursor(family: Family, bounds: Bounds, options?: ReadOptions): Cursor {
    const meet = (damage: Damage) => this.damage.meet(damage, options)
    const limit = this.#limitOf(family, bounds, options?.msMax)
    const cursor = this.#openCursor(family, bounds, {
      // RocksDB checks a time limit only when it reads from a file.
      fillCache: !options?.verify && limit === undefined,
      limit,
      resolve: (key, stored) => {
        try {
          return this.#resolve(family, key, stored)
        } catch (error) {
          if (!(error instanceof DamageError)) throw error
          return void meet(error.damage)
        }
      },
      readAround: (rest, error, isScan) => {
        if (this.#correction.correct(error)) return { rows: [], end: rest.start }
        const block = this.#badBlocks.locate(family, rest.start, error)
        // Reading around a block is expensive, and of no use to a scan that is going to fail.
        const hole = this.#holes.at(family, rest.start)
        if (hole !== undefined && isScan && !this.damage.tolerant) outer.meetEarly(hole)
        return { rows: this.#badBlocks.rowsIn(block, rest), end: block.end }
      },
    })
    const outer: HoleCursor = new HoleCursor(cursor, family, bounds, { holes: this.#holeList, meet })
    return outer
  }

  /** A bulk family deletes by range tombstones, which a cursor skips at once. */
  #limitOf(family: Family, { start, end }: Bounds, msMax: number | undefined): CursorSource['limit'] {
    if (msMax === undefined || isBulk(family)) return undefined
    const [gte, lt] = [start, end].map((key) => key && new Uint8Array(key))
    return { msMax, exceeded: (rows) => this.#reclaimer.onSlowScan(family, { start: gte, end: lt, rows, msMax }) }
  }

  storedRows({ family, start, end }: DroppedTable): Cursor {
    const readAround: CursorSource['readAround'] = (rest, error) => {
      if (this.#correction.correct(error)) return { rows: [], end: rest.start }
      const block = this.#badBlocks.locate(family, rest.start, error)
      // The data blocks of a file whose index is lost can still be salvaged, so that file must stay.
      if (this.#badBlocks.isWholeTable(block)) throw new Error(`no part of the file can be read (${block.reason})`)
      return { rows: this.#badBlocks.rowsIn(block, rest), end: block.end }
    }
    return this.#openCursor(family, { start, end }, { fillCache: false, resolve: (_, stored) => stored, readAround })
  }

  essentials(): InternalPut[] {
    return [
      { key: HOLES_KEY, value: this.#holes.encode() },
      { key: LAST_BATCH_KEY, value: encodeNumber(this.commit.lastWritten) },
    ]
  }

  openOptions(): OpenOptions {
    return openOptions(this.#tuning, this.#monitor.engineStats.families)
  }

  /** Closes a database that is being replaced. Its open cursors fail at their next move. */
  retire(): Promise<void> {
    this.#isRetired = true
    return this.close().catch(() => {})
  }

  prefetch(family: Family, scan: Scan): Promise<void> | null {
    const inFiles = this.#monitor.engineStats.families[family]?.bytes ?? 0
    return inFiles < this.#prefetchFromBytes ? null : this.#prefetcher.prefetch(family, scan)
  }

  write(batch: Batch): Promise<void> {
    if (this.#released || this.commit.failed) return this.commit.write(batch)
    const erasures = this.#erasures.record(batch)
    if (this.#holes.list.length === 0) return this.commit.write(batch, erasures)
    for (const { family, write } of batch.writes) {
      if (write.type === 'put') this.#holes.onPut(family, write.key)
      else if (write.type === 'delete') this.#holes.onDelete(family, write.key)
      else this.#holes.onDelete(family, write.start, write.end)
    }
    const value = this.#holes.takeChange()
    return this.commit.write(batch, value === null ? erasures : [...(erasures ?? []), { key: HOLES_KEY, value }])
  }

  /**
   * Returns the total size of the values that are stored once and shared by many keys, and whether their garbage
   * collection is running.
   */
  shared(): { bytes: number; sweeping: boolean } {
    return { bytes: this.#valueGc.bytes, sweeping: this.#valueGc.running }
  }

  /** The sequence number of the last write batch that is visible to reads. */
  lastWritten(): number {
    return this.commit.lastWritten
  }

  stats(): EngineStats {
    const { freeBytes, diskBytes, engineStats } = this.#monitor
    const pressure = this.#usage.pressure(this.commit.oldestWriteMs)
    const { compactionBytes, logBytes } = engineStats
    const queueCompactionBytesMax = headroomBytesMax(this.#tuning, 'inbox')
    return { freeBytes, diskBytes, compactionBytes, queueCompactionBytesMax, logBytes, ...this.commit.counts, pressure }
  }

  reclaim(): void {
    this.#reclaimer.hurry()
  }

  reportLiveBytes(family: Family, bytes: number): void {
    this.#reclaimer.onLiveBytes(family, bytes)
  }

  rewriteOnlyIf(isRequired: () => boolean): void {
    this.#erasures.isRewriteRequired = isRequired
  }

  bytes(family: Family): number {
    return this.#usage.bytes(family)
  }

  protected async closeOnce(): Promise<void> {
    this.#valueGc.stop()
    Atomics.store(this.#stopPass, 0, 1)
    const passEnded = this.#reclaimer.stop()
    await this.commit.close()
    this.#monitor.stop()
    await this.#writeback.stop()
    await this.#prefetcher.close()
    await passEnded
    await this.#writer.close().catch(unlessDamage)
    this.#released = true
    for (const cursor of this.#cursors) {
      if (this.#isRetired) cursor.retire()
      else cursor.close()
    }
    await closeDatabase(this.#binding, this.#database).catch(unlessDamage)
    const manifest = new Manifest(this.#directory)
    await manifest.refresh().catch(() => {})
    await this.#marker.close(manifest)
  }

  /** Returns the families of the key spaces that this database has never stored. */
  #unusedKeySpaces(): Family[] {
    try {
      return this.commit.failed ? [] : LAZY_KEY_SPACE_NAMES.filter((family) => this.#usage.isUnused(family))
    } catch {
      // A family that cannot be read may have data.
      return []
    }
  }

  readonly #holeList = (): readonly Damage[] => this.#holes.list

  #openCursor(
    family: ColumnName,
    bounds: Bounds,
    { resolve, readAround, fillCache, limit }: CursorPolicy,
  ): RocksCursor {
    const column = this.#columns[family]!
    const source = { binding: this.#binding, database: this.#database, column, resolve, readAround, fillCache, limit }
    const released = (cursor: RocksCursor) => void this.#cursors.delete(cursor)
    const cursor = this.#readConsistent(() => new RocksCursor(source, bounds, released))
    this.#cursors.add(cursor)
    return cursor
  }

  #isEmpty(family: Family, span: Bounds): boolean {
    try {
      return readFirst(this.cursor(family, span, STRICT), () => true) === null
    } catch (error) {
      if (error instanceof DamageError) return false
      throw error
    }
  }

  #getCached(family: Family, key: Uint8Array): Uint8Array | undefined {
    const cache = this.#cache.of(family)
    if (cache === undefined) return this.#getStored(family, key)
    const known = cache.find(key)
    if (known !== undefined) return known.value
    const value = this.#getStored(family, key)
    cache.keep(key, value)
    return value
  }

  #getManyCached(family: Family, keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    const cache = keys.length <= CACHED_BATCH_KEYS_MAX ? this.#cache.of(family) : undefined
    if (cache === undefined) return this.#getManyStored(family, keys)
    const known = keys.map((key) => cache.find(key))
    if (known.every((entry) => entry !== undefined)) return known.map(({ value }) => value)
    const values = this.#getManyStored(family, keys)
    for (let i = 0; i < keys.length; i++) if (known[i] === undefined) cache.keep(keys[i]!, values[i])
    return values
  }

  #getStored(family: Family, key: Uint8Array): Uint8Array | undefined {
    return this.#readConsistent(() => {
      const stored = readValue(this.#binding, this.#database, this.#column(family), key)
      return stored === undefined ? undefined : this.#resolve(family, key, stored)
    })
  }

  #getManyStored(family: Family, keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    const options = { column: this.#column(family) }
    return this.#readConsistent(() =>
      this.#binding.db_get_many_sync(this.#database, keys, options).map((stored, i) => {
        if (stored === null) return this.#getStored(family, keys[i]!)
        return stored === undefined ? undefined : this.#resolve(family, keys[i]!, stored)
      }),
    )
  }

  /** Returns the shared value if `stored` refers to one. Throws DamageError if that cannot be read. */
  #resolve(family: Family, key: Uint8Array, stored: Uint8Array): Uint8Array {
    if (!isReference(stored)) return stored
    const sharedKey = sharedKeyOf(stored)
    let value = this.#sharedValues.find(sharedKey)?.value
    if (value !== undefined) return value
    try {
      value = readValue(this.#binding, this.#database, this.#columns[INTERNAL_FAMILY]!, sharedKey)
    } catch (error) {
      if (this.#correction.correct(error)) return this.#resolve(family, key, stored)
      const reason = corruptionOf(error)?.reason
      throw reason === undefined ? readFailed(error) : new DamageError(damagedRecord(family, key, reason))
    }
    if (value === undefined) throw new DamageError(damagedRecord(family, key, 'its deduplicated value is missing'))
    this.#sharedValues.keep(sharedKey, value)
    return value
  }

  /**
   * Records the database cursors that are open now. Returns a function that reports whether all of them have since
   * been closed.
   */
  #openCursors(): () => boolean {
    const open = [...this.#cursors]
    return () => open.every((cursor) => !this.#cursors.has(cursor))
  }

  /**
   * Runs a read so that it never sees a partly written batch. The storage thread writes some batches in several steps.
   * The read waits while such a batch is being written, and is repeated if one started during the read (a seqlock).
   */
  #readConsistent<Result>(read: () => Result): Result {
    if (this.#released) throw new BrokerError('CLOSED', 'Cannot read from the database: it has already been closed')
    for (;;) {
      const version = Atomics.load(this.#shared, STATE_VERSION)
      if (version % 2 !== 0) {
        Atomics.wait(this.#shared, STATE_VERSION, version, STEP_WAIT_MS)
        continue
      }
      const result = read()
      if (Atomics.load(this.#shared, STATE_VERSION) === version) return result
      if (result instanceof RocksCursor) result.close()
    }
  }

  #column(family: Family): Column {
    return this.#columns[family]!
  }
}

interface Parts {
  options: RocksOptions
  binding: typeof Binding
  database: Database
  columns: Columns
  writer: WorkerWriter
  shared: Int32Array
  monitor: DiskMonitor<DatabaseFiles>
  opened: Opened
  damage: DamageLog
  holes: Holes
  manifest: Manifest
  marker: FileMarker
}

type CursorPolicy = Pick<CursorSource, 'resolve' | 'readAround' | 'fillCache' | 'limit'>

/** If their records are damaged, only later compactions remove the deleted data from the disk. */
function readErasures(parts: Parts): Uint8Array[] {
  try {
    return readRows(parts, { column: parts.columns[INTERNAL_FAMILY]!, ...ERASURE_KEYS })
  } catch (error) {
    if (isEnvironmentError(error)) throw error
    parts.damage.report({ family: null, reason: corruptionOf(error)?.reason ?? errorMessage(error) })
    return []
  }
}

/** Rethrows an error, unless a damaged table caused it. */
function unlessDamage(error: unknown): void {
  if (corruptionOf(error) === null) throw error
}

/** Returns the families of a closed database. A new one has none, and RocksDB reports a damaged one when it opens. */
async function storedFamilies(directory: string): Promise<DatabaseFiles['families']> {
  const manifest = new Manifest(directory)
  await manifest.refresh().catch(() => {})
  return manifest.families() ?? {}
}

function watchFiles(
  path: string,
  { manifest, marker }: Pick<Parts, 'manifest' | 'marker'>,
  tuning: TuningOptions,
  clock: Clock,
): DiskMonitor<DatabaseFiles> {
  const read = async () => {
    const files = await readDatabaseFiles(join(path, 'rocksdb'), manifest, tuning)
    void marker.update(manifest)
    return files
  }
  return new DiskMonitor(path, clock, read, NO_FILES)
}
