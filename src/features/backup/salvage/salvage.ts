/**
 * Turns a damaged store into the records of a backup. It only reads the store.
 *
 *     files -> kv/engine/salvage -> scratch database -> Raft logs applied -> reconcilers -> backup stages
 */

import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { formatEventTime } from '../../../base/time/civil-time.ts'
import { type Clock, systemClock } from '../../../base/time/clock.ts'
import { readFormat } from '../../../data-dir/data-dir.ts'
import { LOSSY_FILE } from '../../../data-dir/engine.ts'
import { readRecord } from '../../../data-dir/node-record.ts'
import { KEY_SPACES_SECTION } from '../../../kv/controller/key-space-record.ts'
import type { Engine } from '../../../kv/engine/engine.ts'
import { whyUnsupported } from '../../../kv/engine/rocksdb/platform.ts'
import { copyStore, markerOf } from '../../../kv/engine/salvage/copy.ts'
import type { Scratch } from '../../../kv/engine/salvage/scratch.ts'
import { isLazyKeySpace } from '../../../kv/key-spaces.ts'
import { type MetaState, TIMELINE_SETTING } from '../../../kv/meta/index.ts'
import { engineReader } from '../../../kv/range/boundary.ts'
import { LocalRecords } from '../../../kv/records/local-records.ts'
import { decodeTimelineRecord } from '../../../runtime/timeline-keeper.ts'
import type { SalvageContext } from '../../salvage.ts'
import { backupFormat } from '../all-stages.ts'
import type { BackupHeader, BackupRecord } from '../format/index.ts'
import type { ExportParts } from '../stage.ts'
import { exportRecords } from './export.ts'
import type { Findings } from './findings.ts'
import { familyOf, META_RANGE, SALVAGED } from './key-spaces.ts'
import { isShared, lastWriteMs, readMetadata, reconcileCopy, updateRanges } from './ranges.ts'

export interface Salvaged {
  /** The time of the last write that was found, in ISO 8601. */
  lastWrite: string | null
  /** The findings are final only after the last record. */
  records(header: BackupHeader): AsyncGenerator<BackupRecord>
}

export async function salvageStore(store: string, scratch: Scratch, findings: Findings): Promise<Salvaged> {
  reportEarlierLosses(store, await copyStore(store, scratch, findings, familyOf), findings)
  const ranges = await updateRanges(scratch, META_RANGE, findings, true)
  const copy = { scratch, findings, ranges }
  const meta = await readMetadata(copy)
  for (const space of SALVAGED) {
    const exists = !isLazyKeySpace(space.name) || meta.setting(KEY_SPACES_SECTION, space.name) !== null
    ranges.push(...(await updateRanges(scratch, space, findings, exists)))
  }
  const self = nodeIdOf(store)
  if (ranges.some((range) => isShared(range, self))) {
    findings.unknown('this is one member of a cluster, whose other members may have later writes')
  }
  // The export drops only what had expired at the last write. A restore drops what has expired since.
  const nowMs = lastWriteMs(ranges)
  const clock = clockAt(nowMs, meta)
  const features = {}
  for (const { name, coprocessor, open } of SALVAGED) {
    const reader = engineReader(scratch.engine, name)
    const context: SalvageContext = {
      reader,
      meta,
      ranges: {
        query: async <Result>(_: Uint8Array, query: unknown) =>
          coprocessor.query(query, reader, { nowMs, boundary: {} }) as Result,
      },
      report: (kind, text) => findings.add(kind, text),
      reconcile: (ownerOf) => reconcileCopy(copy, name, ownerOf),
    }
    Object.assign(features, await open(context))
  }
  const records = new LocalRecords()
  records.attach(engineReader(scratch.engine, 'cluster'))
  // The stages use the other members only to restore.
  const parts = {
    format: backupFormat(),
    features,
    exporters: features,
    meta: { state: meta },
    records: records as Pick<LocalRecords, 'get' | 'scan'>,
    clock,
  } as ExportParts
  return {
    lastWrite: nowMs === 0 ? null : formatEventTime(clock, nowMs),
    records: (header) => exportRecords(parts, header, findings),
  }
}

function clockAt(nowMs: number, meta: MetaState): Clock {
  const setting = meta.setting(TIMELINE_SETTING.section, TIMELINE_SETTING.name)
  const timeline = setting && decodeTimelineRecord(setting.value)?.timeline
  return { ...systemClock, now: () => nowMs, ...(timeline && { civil: { timeline, settling: null } }) }
}

/** Reports the losses that left no trace in the database, from the files around it. Any of them may be missing. */
function reportEarlierLosses(store: string, lastBatch: number | null, findings: Findings): void {
  if (existsSync(join(store, LOSSY_FILE))) findings.unknown('an earlier start found that this store has lost writes')
  const record = readRecord(dirname(store))
  const known = Math.max(record?.batch ?? 0, markerOf(dirname(store)) ?? 0)
  if (lastBatch !== null && lastBatch < known) {
    findings.unknown(`the store is an older copy, which lacks the last ${known - lastBatch} batches of writes`)
  }
  const lost = record?.findings.filter(({ kind }) => kind === 'lost') ?? []
  for (const { at, detail } of lost) findings.add('uncertain', `the node reported damage at ${at}: ${detail}`)
  const more = (record?.counts.lost ?? 0) - lost.length
  if (more > 0) findings.add('uncertain', `the node reported ${more} more damaged records, which its log names`)
}

function nodeIdOf(store: string): string | null {
  try {
    return readFormat(dirname(store))
  } catch {
    return null
  }
}

const MEBIBYTE = 2 ** 20
/** These sizes also turn off the large memtables and the compression of streams. */
const TUNING = { memtableBytes: 31 * MEBIBYTE, cacheBytes: 16 * MEBIBYTE, readCacheBytes: 4 * MEBIBYTE, threads: 3 }

/** Creates a database in `path` with the engine that runs on this platform, whichever engine wrote the damaged one. */
export async function openScratchEngine(path: string): Promise<Engine> {
  // A failed write also rejects, which ends the command.
  const options = { path, hangMs: 3_600_000, fatal: () => {} }
  if ((await whyUnsupported()) !== null)
    return await (await import('../../../kv/engine/lmdb/engine.ts')).LmdbEngine.open(options)
  return await (await import('../../../kv/engine/rocksdb/engine.ts')).RocksEngine.open({ ...options, tuning: TUNING })
}
