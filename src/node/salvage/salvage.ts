/**
 * Turns a damaged store into the records of a backup. It only reads the store.
 *
 *     files -> kv/engine/salvage -> scratch database -> Raft logs applied -> reconcilers -> backup stages
 */
import type { BackupHeader, BackupRecord } from '../../admin/backup/format/index.ts'
import type { ExportParts } from '../../admin/backup/stage.ts'
import { formatEventTime } from '../../base/civil-time.ts'
import { type Clock, systemClock } from '../../base/clock.ts'
import { isKeySpace } from '../../base/key-spaces.ts'
import { KEY_SPACES_SECTION } from '../../kv/controller/key-space-record.ts'
import { copyStore } from '../../kv/engine/salvage/copy.ts'
import type { Scratch } from '../../kv/engine/salvage/scratch.ts'
import { type MetaState, TIMELINE_SETTING } from '../../kv/meta/index.ts'
import { engineReader } from '../../kv/range/boundary.ts'
import { scanRecords } from '../../kv/records/scan.ts'
import { backupFormat } from '../../services/backup.ts'
import type { SalvageContext } from '../../services/salvage.ts'
import { decodeTimelineRecord } from '../timeline-keeper.ts'
import { exportRecords } from './export.ts'
import type { Findings } from './findings.ts'
import { nodeIdOf, reportEarlierLosses } from './history.ts'
import { familyOf, META_RANGE, SALVAGED } from './key-spaces.ts'
import { readMetadata } from './metadata.ts'
import { isShared, lastWriteMs, reconcileCopy, updateRanges } from './ranges.ts'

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
    const exists = !isKeySpace(space.name) || meta.setting(KEY_SPACES_SECTION, space.name) !== null
    ranges.push(...(await updateRanges(scratch, space, findings, exists)))
  }
  const self = nodeIdOf(store)
  if (ranges.some((range) => isShared(range, self))) {
    findings.unknown('this is one member of a cluster, whose other members may have later writes')
  }
  // The export drops only what had expired at the last write. A restore drops what has expired since.
  const nowMs = lastWriteMs(ranges)
  const clock = clockAt(nowMs, meta)
  const services = {}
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
    Object.assign(services, await open(context))
  }
  const records = { scan: scanRecords.bind(null, engineReader(scratch.engine, 'cluster')) }
  // The stages use the other members only to restore.
  const parts = {
    format: backupFormat(),
    services,
    exporters: services,
    meta: { state: meta },
    records,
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
