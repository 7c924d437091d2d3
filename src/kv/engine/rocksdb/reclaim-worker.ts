/**
 * One pass of space reclamation, on a thread that exits afterwards. It has its own thread because a scan blocks while
 * RocksDB skips tombstones, and a write blocks during a sync. `reclaimer.ts` decides when a pass runs.
 */

import { readdir, statfs } from 'node:fs/promises'
import { setTimeout as delay } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import binding, { type Columns, type IteratorOptions } from 'rocksdb/binding.js'
import { collectYoungBuffers } from '../../../base/io/buffer-collector.ts'
import { isBulk } from '../../key-spaces.ts'
import { keyAfter } from '../bytes.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { SHARED_END, SHARED_PREFIX } from '../disk/value-dedup.ts'
import type { Span } from '../engine.ts'
import { withIterator } from './database.ts'
import { type DatabaseFiles, readDatabaseFiles } from './files.ts'
import { INTERNAL_FAMILY, PENDING_KEY } from './layout.ts'
import { type File, Manifest } from './manifest.ts'
import { findOverlaps } from './overlaps.ts'
import { Padding } from './padding.ts'
import type { PassRequest, PassResult, SlowScan } from './reclaimer.ts'
import {
  ballastBytes,
  COLUMN_NAMES,
  type ColumnName,
  garbageBytesMin,
  headroomBytesMax,
  isRewrittenToErase,
  isUniversal,
  reclaimBytesMin,
} from './tuning.ts'

/** A family is compacted if at most this fraction of its files is live data. A compaction rewrites that part. */
const LIVE_SHARE_MAX = { roomy: 0.5, urgent: 0.8 }
/** An iterator keeps obsolete files on disk, so a scan opens a new one after this many bytes. */
const SLICE_BYTES = 8 * 1024 * 1024
const READ_ROWS = 1_024
const READ_BYTES = 256 * 1024
/** Each round ends in a flush. Universal compaction starts at four sorted runs, so it usually takes one to four. */
const ROUNDS_MAX = 32
/** The tombstones of the first round. Their number doubles in each round, up to what fills the family's memtables. */
const FIRST_TOMBSTONES = 2_048
/**
 * Universal compaction rewrites the oldest run once the others weigh twice as much. If the disk has room for
 * `spareFamilies` copies of the family, a round may therefore add this share of its size. The tombstones' tail starts
 * empty, because it costs space and the first rounds usually suffice.
 */
const LASTING = { spareFamilies: 3, share: 1 / 8, tailBytesPerRound: 2 }
/** What a tombstone occupies in a memtable, in addition to its anchor. */
const TOMBSTONE_BYTES = 64
/** The pause after each write, which limits padding to 64 MiB a second. */
const WRITE_PAUSE_MS = 4
const POLL_MS = 100
/** A pass ends if RocksDB's background work takes longer than this. A later pass continues. */
const IDLE_WAIT_MS_MAX = 30_000
/** On a busy node, compactions never end. An erasure adds more padding after this long without progress. */
const PROGRESS_WAIT_MS = { large: 10_000, small: 1_000 }
/** The tombstones of an erasure's first round fill this fraction of the memtables. They double up to the second. */
const ERASE_TOMBSTONES = { first: 1 / 8, most: 2 }
/** Tombstones that are spread over more anchors than this are too few behind each to slow a scan. */
const COVERED_ANCHORS_MAX = 64
/** Of RocksDB's seven levels. A compaction into it drops all tombstones. */
const LAST_LEVEL = 6
const ALL_KEYS: Span = { start: new Uint8Array(0), end: Buffer.alloc(64, 0xff) }

type Job = 'flushes' | 'compactions'

const { handle, directory, tuning, family, spans, urgent, slowScan, hasShrunk, unused, stop, stopScan } =
  workerData as PassRequest
const database = binding.db_init(handle)
const columns = binding.db_open(database, {}, () => {}) as Columns
const manifest = new Manifest(directory)
const padding = new Padding(database, () => pause(WRITE_PAUSE_MS))
const gainMin = reclaimBytesMin(tuning)

async function pause(ms: number): Promise<void> {
  await delay(ms)
  // In a worker, this ends only the thread.
  if (Atomics.load(stop, 0) !== 0) process.exit()
}

function readFiles(): Promise<DatabaseFiles> {
  return readDatabaseFiles(directory, manifest, tuning)
}

async function freeBytes(): Promise<number> {
  return diskSpace(await statfs(directory)).freeBytes
}

/** Returns the size of a family's keys and values, or null as soon as it exceeds `bytesMax` or the scan is stopped. */
async function measure(name: ColumnName, bytesMax: number): Promise<number | null> {
  const options = { column: columns[name]!, fillCache: false, highWaterMarkBytes: READ_BYTES }
  let bytes = 0
  for (let from: Uint8Array | null = new Uint8Array(0); from !== null && bytes <= bytesMax; await pause(0)) {
    if (Atomics.load(stopScan, 0) !== 0) return null
    from = withIterator({ binding, database }, { ...options, gte: from }, (iterator): Uint8Array | null => {
      for (const end = bytes + SLICE_BYTES; ;) {
        const { rows, finished } = binding.iterator_nextv_sync(iterator, READ_ROWS)
        for (const part of rows) bytes += part.length
        if (finished || rows.length === 0) return null
        if (bytes >= end) return keyAfter(rows.at(-2)!)
      }
    })
    collectYoungBuffers()
  }
  return bytes <= bytesMax ? bytes : null
}

function isIdle(...jobs: Job[]): boolean {
  return jobs.every((job) => binding.db_get_property(database, `rocksdb.num-running-${job}`) === '0')
}

/** Waits until RocksDB runs no such jobs. Returns false if that takes too long. */
async function finished(...jobs: Job[]): Promise<boolean> {
  for (let waitedMs = 0; waitedMs < IDLE_WAIT_MS_MAX; waitedMs += POLL_MS) {
    await pause(POLL_MS)
    if (isIdle(...jobs)) return true
  }
  return false
}

/** Flushes a family, unless the disk lacks the space for the ballast and the new file. Returns whether it did. */
async function flush(name: ColumnName): Promise<boolean> {
  const bytes = ballastBytes(tuning, name)
  if ((await freeBytes()) < 2 * bytes) return false
  await padding.fillMemtables(columns[name]!, bytes)
  return true
}

/**
 * RocksDB deletes a log file only when every family has flushed what it wrote there, so one idle family keeps the whole
 * log. The largest ballast goes first, because the log keeps what is written after the first flush.
 */
async function flushAll(): Promise<boolean> {
  const names = COLUMN_NAMES.filter((name) => !unused.includes(name))
  // A flush of only some families would add to the log and free nothing.
  if ((await freeBytes()) < 1.5 * names.reduce((sum, name) => sum + ballastBytes(tuning, name), 0)) return false
  for (const name of names.toSorted((a, b) => ballastBytes(tuning, b) - ballastBytes(tuning, a))) {
    if (!(await flush(name))) return false
  }
  await finished('flushes')
  return true
}

async function trimLog(): Promise<void> {
  if ((await readFiles()).logBytes >= gainMin) await flushAll()
}

async function logNumbers(): Promise<number[]> {
  return (await readdir(directory)).filter((name) => name.endsWith('.log')).map((name) => Number.parseInt(name, 10))
}

/** Flushes all families, and returns whether RocksDB has then deleted every log file that exists now. */
async function replaceLog(): Promise<boolean> {
  const last = Math.max(...(await logNumbers()))
  if (!(await flushAll())) return false
  for (let waitedMs = 0; waitedMs < IDLE_WAIT_MS_MAX; waitedMs += POLL_MS) {
    if (Math.min(...(await logNumbers())) > last) return true
    await pause(POLL_MS)
  }
  return false
}

async function overlapsOf(name: ColumnName, spans: readonly Span[], sequence: number): Promise<Uint8Array[]> {
  await manifest.refresh()
  if (manifest.end() === null) throw new Error("the format of RocksDB's MANIFEST is not understood")
  return findOverlaps(manifest.filesOf(name), spans, sequence)
}

/** Returns the overlaps that remain once RocksDB's compactions have ended or no longer reduce them. */
async function settledOverlaps(name: ColumnName, spans: readonly Span[], sequence: number): Promise<Uint8Array[]> {
  let anchors = await overlapsOf(name, spans, sequence)
  const patienceMs = PROGRESS_WAIT_MS[name === 'raft' || name === INTERNAL_FAMILY ? 'small' : 'large']
  for (let waitedMs = 0; anchors.length > 0 && waitedMs < patienceMs; waitedMs += POLL_MS) {
    await pause(POLL_MS)
    const wasIdle = isIdle('flushes', 'compactions')
    const before = anchors.length
    anchors = await overlapsOf(name, spans, sequence)
    if (anchors.length < before) waitedMs = 0
    else if (wasIdle) break
  }
  return anchors
}

function hasBulkQueues(name: ColumnName): boolean {
  return name === 'inbox' && tuning.hasBulkQueues === true
}

/** Keeps the tombstones behind `anchors` from slowing the reads of a stream or queue. */
function cover(name: ColumnName, anchors: readonly Uint8Array[]): void {
  if ((isBulk(name) || hasBulkQueues(name)) && anchors.length <= COVERED_ANCHORS_MAX)
    padding.coverTombstones(columns[name]!, anchors)
}

/**
 * Makes RocksDB compact the files that hold old values of `spans`, and returns whether it did. It reads no data. The
 * tombstones sink through the levels once they outweigh each level's limit, and take the overlapping files with them.
 */
async function compactSpans(name: ColumnName, spans: readonly Span[], sequence: number): Promise<boolean> {
  const column = columns[name]!
  const fitting = ballastBytes(tuning, name) / TOMBSTONE_BYTES
  let padded: Uint8Array[] = []
  for (let round = 0; round < ROUNDS_MAX; round++) {
    const anchors = await settledOverlaps(name, spans, sequence)
    if (anchors.length === 0) {
      cover(name, padded)
      return true
    }
    if ((await freeBytes()) < 4 * ballastBytes(tuning, name)) await trimLog()
    // A full disk stops RocksDB.
    const copiedBytes = Math.min(manifest.families()?.[name]?.bytes ?? 0, headroomBytesMax(tuning, name))
    const spareBytes = (await freeBytes()) - copiedBytes - 2 * ballastBytes(tuning, name)
    if (spareBytes <= 0) return false
    const wanted = fitting * Math.min(ERASE_TOMBSTONES.first * 2 ** round, ERASE_TOMBSTONES.most)
    const count = Math.ceil(Math.min(wanted, spareBytes / (2 * TOMBSTONE_BYTES)))
    await padding.addTombstones(column, count, isUniversal(tuning, name) ? null : anchors)
    if (!(await flush(name))) return false
    padded = anchors
  }
  return false
}

/** Removes the old values of `spans` from the disk, and their copies in the Raft logs, pending batches, shared values and the log. */
async function erase(): Promise<PassResult> {
  const sequence = binding.db_get_latest_sequence(database)
  const targets = new Map<ColumnName, Span[]>(spans.map((span) => [span.family, []]))
  for (const span of spans) targets.get(span.family)!.push(span)
  const internal: Span[] = [{ start: PENDING_KEY, end: keyAfter(PENDING_KEY) }]
  if (spans.some((span) => isRewrittenToErase(span.family))) internal.push({ start: SHARED_PREFIX, end: SHARED_END })
  targets.set('raft', [ALL_KEYS]).set(INTERNAL_FAMILY, internal)
  // Once the log is replaced, all writes up to `sequence` are in files.
  if (!(await replaceLog())) throw await failure('flush its write-ahead log')
  const left: ColumnName[] = []
  for (const [name, each] of targets) if (!(await compactSpans(name, each, sequence))) left.push(name)
  // The padding has filled the log again.
  if ((await readFiles()).logBytes >= 2 * gainMin) await flushAll()
  if (left.length > 0) throw await failure(`compact the files of ${left.join(' and ')}`)
  return { scanMs: 0, outcome: 'compacted' }
}

async function failure(action: string): Promise<Error> {
  return new Error(
    `RocksDB did not ${action}, with ${await freeBytes()} bytes of the disk free. The node will try again.`,
  )
}

/**
 * Makes RocksDB compact a column family until it is small enough or has been rewritten. Returns false if the disk has too
 * little free space to continue, or if RocksDB has not compacted the family after {@link ROUNDS_MAX} attempts.
 *
 * @param isLeft selects the files that still have to be rewritten. The default is those that exist now.
 */
async function compact(name: ColumnName, bytesMax: number, isLeft?: (file: File) => boolean): Promise<boolean> {
  const original = new Set(manifest.filesOf(name).keys())
  let anchors: Uint8Array[] | null = null
  for (let round = 0; round < ROUNDS_MAX; round++) {
    if (!(await finished('flushes', 'compactions'))) return true
    const { families } = await readFiles()
    const left = [...manifest.filesOf(name)].filter(([number, file]) => isLeft?.(file) ?? original.has(number))
    if (left.length === 0 || families[name]!.bytes <= bytesMax) {
      cover(name, anchors ?? [])
      return true
    }
    if ((await freeBytes()) < 2 * gainMin) await trimLog()
    // Universal compaction merges whole sorted runs. Leveled compaction rewrites only the files that are overlapped.
    anchors = isUniversal(tuning, name) ? null : left.map(([, { firstKey }]) => firstKey)
    const anchorBytes = anchors === null ? 0 : anchors.reduce((sum, key) => sum + key.length, 0) / anchors.length
    const fitting = Math.ceil(ballastBytes(tuning, name) / (TOMBSTONE_BYTES + anchorBytes))
    const spareBytes = (await freeBytes()) - 3 * ballastBytes(tuning, name)
    if (spareBytes < 0) return false
    const { bytes } = families[name]!
    const wanted = FIRST_TOMBSTONES * 2 ** round
    if (isUniversal(tuning, name) && spareBytes >= LASTING.spareFamilies * bytes) {
      const countMax = Math.max(fitting, Math.ceil((bytes * LASTING.share) / TOMBSTONE_BYTES))
      await padding.addLastingTombstones(columns[name]!, Math.min(wanted, countMax), round * LASTING.tailBytesPerRound)
    } else await padding.addTombstones(columns[name]!, Math.min(wanted, fitting), anchors)
    await flush(name)
  }
  return false
}

/** Repeats a scan, and returns whether it took at least half of its time limit. */
function isSlow(name: ColumnName, { start, end, rows, msMax }: SlowScan): boolean {
  const options: Omit<IteratorOptions, 'keyEncoding' | 'valueEncoding'> = {
    column: columns[name]!,
    fillCache: false,
    values: false,
  }
  if (start !== undefined) options.gte = start
  if (end !== undefined) options.lt = end
  const startedMs = performance.now()
  withIterator({ binding, database }, options, (iterator) => binding.iterator_nextv_sync(iterator, rows))
  return performance.now() - startedMs >= msMax / 2
}

/** Moves what a leveled family holds now into its last level. Files there that nothing overlaps are not rewritten. */
async function sinkTombstones(name: ColumnName): Promise<boolean> {
  const sequence = binding.db_get_latest_sequence(database)
  const isLeft = ({ level, firstSequence }: File) => level < LAST_LEVEL && firstSequence <= sequence
  return (await flush(name)) && compact(name, 0, isLeft)
}

/** Compacts a family in which deleted keys slow a scan. A cold disk slows only the first of two reads. */
async function speedUp(name: ColumnName, scan: SlowScan, fileBytes: number): Promise<PassResult | null> {
  if (
    (await freeBytes()) < Math.min(fileBytes, headroomBytesMax(tuning, name)) + gainMin ||
    !isSlow(name, scan) ||
    !isSlow(name, scan)
  )
    return null
  const compacted = await (hasBulkQueues(name) ? sinkTombstones(name) : compact(name, 0))
  await trimLog()
  return { scanMs: 0, outcome: compacted ? 'compacted' : 'failed' }
}

async function reclaim(name: ColumnName): Promise<PassResult> {
  // Once tombstones are in a file, leveled compaction moves them down by the weight of what they delete.
  if (hasShrunk && !isUniversal(tuning, name) && (await flush(name))) {
    await finished('flushes', 'compactions')
    await trimLog()
  }
  const fileBytes = (await readFiles()).families[name]?.bytes ?? 0
  const spedUp = slowScan && (await speedUp(name, slowScan, fileBytes))
  if (spedUp) return spedUp
  const liveMax = Math.min(
    fileBytes * LIVE_SHARE_MAX[urgent ? 'urgent' : 'roomy'],
    fileBytes - garbageBytesMin(tuning, urgent, name),
    // A universal compaction copies all live data before it deletes a file.
    isUniversal(tuning, name) ? (await freeBytes()) - gainMin / 2 : Number.POSITIVE_INFINITY,
  )
  const startedMs = performance.now()
  const liveBytes = await measure(name, liveMax)
  const scanMs = performance.now() - startedMs
  if (liveBytes === null) return { scanMs, outcome: 'unneeded' }
  const compacted = await compact(name, liveBytes * 1.1 + gainMin / 4)
  await trimLog()
  return { scanMs, outcome: compacted ? 'compacted' : 'failed' }
}

if (spans.length > 0) parentPort?.postMessage(await erase())
else if (urgent) await trimLog()
if (family !== null) parentPort?.postMessage(await reclaim(family))
