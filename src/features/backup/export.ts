import { BrokerError } from '../../base/errors.ts'
import { civilNow, requireCivilSettled } from '../../base/time/civil-time.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import type { ExportPosition } from '../../inbox/index.ts'
import { ANY_KEY } from '../../kv/controller/meta-settings.ts'
import type { ClusterRecord } from '../../kv/meta/index.ts'
import { TENANT_SECTION } from '../../runtime/settings/tenant-records.ts'
import { type BackupCursor, decodeCursor, encodeCursor } from './cursor.ts'
import { type BackupRecord, BLOCK_BYTES, BLOCK_RECORDS_MAX, RecordEncoder } from './format/index.ts'
import type { BackupPage } from './pages.ts'
import { type BackupFormat, type BackupScope, type BackupStage, type ExportParts, metaSettingsOf } from './stage.ts'
import { TimeConverter } from './times.ts'

/**
 * Maximum number of storage reads for one backup page. It bounds the duration of a request even if the reads return no
 * records.
 */
const READS_MAX = 32
const CATCH_UP_MS_MAX = 2_000
const CATCH_UP_POLL_MS = 10
/** After the first page, a node relies on its last comparison of the meta range for this long, or longer if the range is large. */
const META_VERIFIED_MS = 30_000

/**
 * Reads the stored state of a running cluster as pages of backup records. It keeps no state between pages and every
 * read is linearizable, so any node can serve any page. A backup contains all data that existed from its start to its
 * end.
 */
export class BackupExport {
  readonly #parts: ExportParts

  constructor(parts: ExportParts) {
    this.#parts = parts
  }

  /**
   * Returns one page of the backup, with about 1 MiB of records.
   * @param after the `next` cursor of the previous page, or null for the first page
   */
  async page(scope: BackupScope, after: string | null): Promise<BackupPage> {
    const parts = this.#parts
    const { format, clock } = parts
    const given = after === null ? null : decodeCursor(format, after)
    await metaSettingsOf(parts).requireFormed('Cannot back up yet')
    await this.#catchUp()
    await parts.verifyMeta?.(given === null ? 0 : META_VERIFIED_MS)
    const { id: cluster, foundedMs } = this.#checkCluster(given)
    await requireCivilSettled(clock)
    const timeMs = Math.floor(civilNow(clock))
    const encoder = new RecordEncoder(format)
    const convert = toBackupRecord(format, clock)
    let hasTenantData = false
    const add = (stored: BackupRecord) => {
      hasTenantData ||= format.tenantOf(stored) === scope.tenant
      return encoder.add(convert(stored))
    }
    // One storage read can add many records. To leave space for them, the page is full at half of its maximum count.
    const isFull = () => encoder.bytes >= BLOCK_BYTES || encoder.count >= BLOCK_RECORDS_MAX / 2
    let stage = given === null ? this.#stageFrom(0) : format.stages.find(({ name }) => name === given.stage)
    let position: ExportPosition | null = given?.position ?? null
    for (let reads = 0; stage !== undefined && reads < READS_MAX && !isFull(); reads++) {
      position = await stage.export!.read({ parts, scope, position, add, isFull }, parts.features)
      if (position === null) stage = this.#stageFrom(format.stages.indexOf(stage) + 1)
    }
    // Only a cluster-wide token can name the wrong tenant.
    if (scope.tenant !== null && scope.withSecrets && given === null && stage === undefined && !hasTenantData) {
      const cause = 'nothing is stored for it. Check the name, which is case-sensitive'
      throw new BrokerError('NOT_FOUND', `Cannot back up tenant "${scope.tenant}": ${cause}`)
    }
    const next = stage === undefined ? null : encodeCursor(format, { cluster, stage: stage.name, position })
    return { block: encoder.finish(), next, origin: { id: cluster, foundedMs, timeMs } }
  }

  /** Returns the first stage from `index` on that has an export, unless its gate is closed. */
  #stageFrom(index: number): BackupStage | undefined {
    const { format, meta } = this.#parts
    return format.stages
      .slice(index)
      .find((stage) => stage.export && (stage.export.gate === undefined || meta.state.isOpen(stage.export.gate)))
  }

  /**
   * A backup reads settings, users and connectors from this node's replica. This waits until that replica has applied
   * all committed changes to them.
   */
  async #catchUp(): Promise<void> {
    const { meta, metaRanges, records, clock } = this.#parts
    // Learn the current revision of the cluster metadata from the leader. Every query response includes it, so query an
    // arbitrary setting and ignore its value.
    const query = { type: 'setting', section: TENANT_SECTION, name: 'backup' } as const
    const [{ revision }] = await Promise.all([metaRanges.query(ANY_KEY, query), records.sync()])
    for (const untilMs = clock.monotonic() + CATCH_UP_MS_MAX; meta.state.revision < revision;) {
      if (clock.monotonic() >= untilMs) {
        throw new BrokerError('UNAVAILABLE', "Cannot back up: this node's copy of the cluster metadata is out of date")
      }
      await sleep(clock, CATCH_UP_POLL_MS)
    }
  }

  /**
   * Returns the cluster's record. Throws if the cluster cannot be backed up yet, or if the page cursor came from another
   * cluster.
   */
  #checkCluster(cursor: BackupCursor | null): ClusterRecord {
    const { state } = this.#parts.meta
    if (state.cluster === null) throw new BrokerError('UNAVAILABLE', 'Cannot back up: the node is not in a cluster yet')
    if (cursor !== null && cursor.cluster !== state.cluster.id) {
      throw new BrokerError('INVALID_ARGUMENT', 'Cannot continue the backup: it was begun in another cluster')
    }
    return state.cluster
  }
}

/** Returns a function that applies the export hooks of all stages to a stored record, and converts its times. */
export function toBackupRecord(format: BackupFormat, clock: Clock): (stored: BackupRecord) => BackupRecord {
  const times = new TimeConverter(format, clock)
  const hooks = format.stages.flatMap(({ onExport }) => onExport ?? [])
  return (stored) => {
    let record = stored
    for (const hook of hooks) record = hook(record, clock)
    return times.toCivil(record)
  }
}
