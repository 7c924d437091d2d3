import { statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { diskSpace } from '../../../../src/kv/engine/disk/disk-space.ts'
import { headroomBytesMax } from '../../../../src/kv/engine/rocksdb/tuning.ts'
import { PRESSURE_LIMITS, requiredBytes, SHORT_RESERVES } from '../../../../src/kv/store/health/admission.ts'
import { formatNumber } from '../../../harness/report.ts'
import { NODES, type TrialOptions } from './trial.ts'

/** What a message occupies beside its payload. */
const MESSAGE_BYTES = 70
/** Covers the messages that the gateways publish after the fill. */
const GROWTH = 1.1
/** A node's logs and the unfinished files of its compactions. */
const WORKING_BYTES_MAX = 3 * 2 ** 30

/** Throws if the nodes would probably refuse messages during the trial. Their reserves depend on the whole disk's size. */
export function checkDisk({ messages, payload, phases }: TrialOptions): void {
  const { totalBytes, freeBytes } = diskSpace(statfsSync(tmpdir()))
  const stored = messages * (payload + MESSAGE_BYTES) * GROWTH
  const compactionBytes = Math.min(stored, headroomBytesMax({ hasBulkQueues: true }, 'inbox'))
  const kept = (reserves: number) =>
    requiredBytes({ diskBytes: totalBytes, compactionBytes }, PRESSURE_LIMITS, reserves)
  const backup = phases.includes('backup') ? stored : 0
  const needed =
    NODES * (stored + Math.min(stored, WORKING_BYTES_MAX)) + Math.max(kept(SHORT_RESERVES), backup + kept(0))
  if (freeBytes >= needed) return
  const [has, needs] = [freeBytes, needed].map((bytes) => formatNumber(bytes / 1e9))
  throw new Error(`The trial needs about ${needs} GB in ${tmpdir()}, with the nodes' reserve, but ${has} GB are free`)
}
