import { asBuffer } from '../../base/binary.ts'
import { CIVIL_TIME_GATE, requireCivilSettled } from '../../base/civil-time.ts'
import type { Clock } from '../../base/clock.ts'
import { connectorInboxPrefix, parseConnectorInbox } from '../../base/connector-inbox.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { redactDefinition } from '../../connectors/definition.ts'
import { redactRules } from '../../connectors/manager/former-rules.ts'
import { CONNECTORS_SECTION, decodeRecord, recordKey, toStoredJson } from '../../connectors/manager/records.ts'
import { hasDerivedSession } from '../../connectors/mqtt/client-id.ts'
import { DELAYED_GATE, type Delayed } from '../../delayed/index.ts'
import { BACKUP_GATE, type ExportedInbox, type ExportPosition, type InboxExporter } from '../../inbox/index.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import type { MetaObserver, Setting } from '../../kv/meta/index.ts'
import type { RecordTable } from '../../kv/records/index.ts'
import type { RetainExporter } from '../../retain/index.ts'
import { STREAMS_GATE } from '../../stream/index.ts'
import { TENANT_SECTION } from '../tenants/records.ts'
import { type BackupCursor, decodeCursor, encodeCursor, STAGES } from './cursor.ts'
import {
  type BackupRecord,
  BLOCK_BYTES,
  BLOCK_RECORDS_MAX,
  RecordEncoder,
  SETTING_SECTIONS,
  type SettingRecord,
} from './format/index.ts'
import { recordsOfInbox } from './inbox-records.ts'
import type { BackupPage } from './pages.ts'
import { forBackup } from './presence.ts'
import { exportStreams, type StreamExportParts } from './streams.ts'
import { withCivilTimes } from './times.ts'

export interface BackupExportParts {
  meta: Pick<MetaObserver, 'state'>
  metaRanges: Pick<MetaRanges, 'query'>
  clock: Clock
  records: Pick<RecordStore, 'sync' | 'scan'>
  inbox: Pick<InboxExporter, 'page'>
  retain: Pick<RetainExporter, 'page'>
  delayed: Pick<Delayed, 'exportPage'>
  streams: StreamExportParts
}

export interface BackupScope {
  /** The tenant to back up, or null for the whole cluster. */
  tenant: TenantId | null
  /** Whether the backup includes the connectors' secrets. If false, each secret is replaced by a placeholder. */
  withSecrets: boolean
  /** If false, the backup has the definitions of streams without their messages. Default: true. */
  withHistory?: boolean
}

/**
 * Maximum number of storage reads for one backup page. It bounds the duration of a request even if the reads return no
 * records.
 */
const READS_MAX = 32
/** Maximum number of users, roles, tokens or bans that a backup fetches in one storage read. */
const ROWS_MAX = 2_000
const CATCH_UP_MS_MAX = 2_000
const CATCH_UP_POLL_MS = 10
/** The cluster metadata is stored in a single range, so a request with any key reaches it. */
const ANY_KEY = new Uint8Array(1)
/**
 * The stages that exist only once a feature gate is open. Until then, an older node may serve the next page, and would
 * refuse a cursor that names them.
 */
const STAGE_GATES: Partial<Record<BackupCursor['stage'], string>> = { delayed: DELAYED_GATE, streams: STREAMS_GATE }

/**
 * Reads the stored state of a running cluster as pages of backup records. It keeps no state between pages and every
 * read is linearizable, so any node can serve any page. A backup contains all data that existed from its start to its
 * end.
 */
export class BackupExport {
  readonly #parts: BackupExportParts

  constructor(parts: BackupExportParts) {
    this.#parts = parts
  }

  /**
   * Returns one page of the backup, with about 1 MiB of records.
   * @param after the `next` cursor of the previous page, or null for the first page
   */
  async page(scope: BackupScope, after: string | null): Promise<BackupPage> {
    const given = after === null ? null : decodeCursor(after)
    await this.#catchUp()
    const cluster = this.#checkCluster(given)
    const { meta, clock } = this.#parts
    await requireCivilSettled(clock)
    const encoder = new RecordEncoder()
    const isCivil = meta.state.isOpen(CIVIL_TIME_GATE)
    const add = (record: BackupRecord) => encoder.add(isCivil ? withCivilTimes(record, clock) : record)
    let cursor: BackupCursor | null = given ?? { cluster, stage: STAGES[0], position: null }
    for (let reads = 0; cursor !== null && reads < READS_MAX && !isFull(encoder); reads++) {
      const position: ExportPosition | null = await this.#read(scope, cursor, encoder, add)
      const stage: BackupCursor['stage'] | undefined = position === null ? this.#stageAfter(cursor.stage) : cursor.stage
      cursor = stage === undefined ? null : { cluster, stage, position }
    }
    return { block: encoder.finish(), next: cursor === null ? null : encodeCursor(cursor) }
  }

  #stageAfter(stage: BackupCursor['stage']): BackupCursor['stage'] | undefined {
    return STAGES.slice(STAGES.indexOf(stage) + 1).find((each) => {
      const gate = STAGE_GATES[each]
      return gate === undefined || this.#parts.meta.state.isOpen(gate)
    })
  }

  /**
   * A backup reads settings, users and connectors from this node's replica. This waits until that replica has applied
   * all committed changes to them.
   */
  async #catchUp(): Promise<void> {
    const { meta, metaRanges, records, clock } = this.#parts
    // Learn the current revision of the cluster metadata from the leader. Every query response includes it, so query an
    // arbitrary setting and ignore its value.
    const query = { type: 'setting', section: TENANT_SECTION, name: BACKUP_GATE } as const
    const [{ revision }] = await Promise.all([metaRanges.query(ANY_KEY, query), records.sync()])
    for (const untilMs = clock.monotonic() + CATCH_UP_MS_MAX; meta.state.revision < revision; ) {
      if (clock.monotonic() >= untilMs) {
        throw new BrokerError('UNAVAILABLE', "Cannot back up: this node's copy of the cluster metadata is out of date")
      }
      await new Promise<void>((resolve) => void clock.after(CATCH_UP_POLL_MS, resolve))
    }
  }

  /**
   * Returns the cluster's id. Throws if the cluster cannot be backed up yet, or if the page cursor came from another
   * cluster.
   */
  #checkCluster(cursor: BackupCursor | null): string {
    const { state } = this.#parts.meta
    if (state.cluster === null) throw new BrokerError('UNAVAILABLE', 'Cannot back up: the node is not in a cluster yet')
    if (!state.isOpen(BACKUP_GATE)) {
      const advice = 'upgrade all nodes and release the feature gates (see `flockmq gates`)'
      throw new BrokerError(
        'CONFLICT',
        `Cannot back up until the feature "${BACKUP_GATE}" is enabled in the cluster: ${advice}`,
      )
    }
    if (cursor !== null && cursor.cluster !== state.cluster.id) {
      throw new BrokerError('INVALID_ARGUMENT', 'Cannot continue the backup: it was begun in another cluster')
    }
    return state.cluster.id
  }

  /**
   * Reads the next records from storage and adds them to the backup page. Returns the position at which to continue, or
   * null if the current stage (one kind of data, such as settings) is finished.
   */
  async #read(
    scope: BackupScope,
    { stage, position }: BackupCursor,
    encoder: RecordEncoder,
    add: RecordEncoder['add'],
  ): Promise<ExportPosition | null> {
    const { inbox, retain, delayed, streams } = this.#parts
    switch (stage) {
      case 'settings':
        return this.#readSettings(scope, position, encoder)
      case 'connectors':
        return this.#readConnectors(scope, position, encoder)
      case 'streams': {
        const next = await exportStreams(streams, scope, position?.from ?? null, { add })
        return next === null ? null : { from: next, inside: null }
      }
      case 'sessions':
      case 'shared': {
        const { inboxes, next } = await inbox.page(stage, scope.tenant, position)
        for (const each of inboxes) {
          if (!this.#isOrphan(each)) for (const record of recordsOfInbox(each)) add(record)
        }
        return next
      }
      case 'retained': {
        const { messages, next } = await retain.page(scope.tenant, position?.from ?? null)
        for (const { tenant, message } of messages) {
          add({ type: 'retained', tenant, message: forBackup(message, this.#parts.clock) })
        }
        return next === null ? null : { from: next, inside: null }
      }
      case 'delayed': {
        const { messages, next } = await delayed.exportPage(scope.tenant, position?.from ?? null)
        for (const each of messages) add({ type: 'delayed', ...each })
        return next === null ? null : { from: next, inside: null }
      }
      default:
        return this.#readRows(stage, scope, position, encoder)
    }
  }

  #readSettings(
    { tenant }: BackupScope,
    position: ExportPosition | null,
    encoder: RecordEncoder,
  ): ExportPosition | null {
    const { state } = this.#parts.meta
    const own = tenant === null ? null : state.setting(TENANT_SECTION, tenant)
    const settings = tenant === null ? SETTING_SECTIONS.flatMap((each) => this.#settingsIn(each)) : own ? [own] : []
    return readInOrder(settings, position, encoder, ({ section, name, value }) => {
      encoder.add({ type: 'setting', section: section as SettingRecord['section'], name, value })
    })
  }

  #readConnectors(scope: BackupScope, position: ExportPosition | null, encoder: RecordEncoder): ExportPosition | null {
    // A backup of one tenant must not reveal the names of other tenants' connectors. The page cursor contains the name
    // of the next connector, so filter by tenant before splitting the list into pages.
    const prefix = scope.tenant === null ? '' : recordKey(scope.tenant, '')
    const settings = this.#settingsIn(CONNECTORS_SECTION).filter(({ name }) => name.startsWith(prefix))
    return readInOrder(settings, position, encoder, (setting) => {
      const record = decodeRecord(setting.value)
      if (record === null) {
        const reason = `this version cannot read the connector "${setting.name}". Use a node of the newest version`
        throw new BrokerError('CONFLICT', `Cannot back up: ${reason}`)
      }
      const { name, paused } = record
      const complete = toStoredJson(record.definition)
      const definition = scope.withSecrets ? complete : toStoredJson(redactDefinition(record.definition))
      const tenant = record.definition.tenant as TenantId
      const clusterId = record.originCluster ?? this.#parts.meta.state.cluster?.id ?? null
      const originCluster = hasDerivedSession(record.definition) ? clusterId : null
      const redacted = definition !== complete
      const rules = record.formerRules?.map((each) => (scope.withSecrets ? each : redactRules(each, record.definition)))
      const formerRules = rules === undefined ? null : toStoredJson(rules)
      encoder.add({ type: 'connector', tenant, name, paused, definition, redacted, originCluster, formerRules })
    })
  }

  #readRows(
    table: RecordTable,
    scope: BackupScope,
    position: ExportPosition | null,
    encoder: RecordEncoder,
  ): ExportPosition | null {
    const [tenant = '', name = ''] = textOf(position).split(/\0(.*)/s)
    const after = position === null ? null : { tenant: scope.tenant ?? tenant, name }
    const { records, next } = this.#parts.records.scan({
      table,
      tenant: scope.tenant ?? undefined,
      after,
      limit: ROWS_MAX,
    })
    for (const { tenant, name, value } of records) encoder.add({ type: 'row', table, tenant, name, value })
    return next === null ? null : positionOf(`${next.tenant}\0${next.name}`)
  }

  #settingsIn(section: string): Setting[] {
    return [...(this.#parts.meta.state.settings.get(section)?.values() ?? [])]
  }

  /**
   * True if a stored message queue belongs to a connector that has been deleted. Such a queue will soon be removed too.
   */
  #isOrphan({ owner, tenant, inbox }: ExportedInbox): boolean {
    if (owner !== 'connector') return false
    const setting = this.#parts.meta.state.setting(
      CONNECTORS_SECTION,
      recordKey(tenant, parseConnectorInbox(inbox).name),
    )
    const record = setting === null ? null : decodeRecord(setting.value)
    return record === null || !inbox.startsWith(connectorInboxPrefix(record))
  }
}

/**
 * Whether a backup page is full. A single storage read can add many records at once. To leave space for them, the page
 * counts as full at half of its maximum record count.
 */
function isFull(encoder: RecordEncoder): boolean {
  return encoder.bytes >= BLOCK_BYTES || encoder.count >= BLOCK_RECORDS_MAX / 2
}

/**
 * Calls `visit` for each setting from `position` onwards, until the backup page is full. Returns the position at which
 * the next page must continue, or null if no settings remain.
 */
function readInOrder(
  settings: readonly Setting[],
  position: ExportPosition | null,
  encoder: RecordEncoder,
  visit: (setting: Setting) => void,
): ExportPosition | null {
  const from = textOf(position)
  const keyed = settings.map((setting) => ({ key: `${setting.section}\0${setting.name}`, setting }))
  for (const { key, setting } of keyed.filter(({ key }) => key >= from).sort((a, b) => (a.key < b.key ? -1 : 1))) {
    if (isFull(encoder)) return positionOf(key)
    visit(setting)
  }
  return null
}

function positionOf(text: string): ExportPosition {
  return { from: Buffer.from(text), inside: null }
}

function textOf(position: ExportPosition | null): string {
  return position === null ? '' : asBuffer(position.from).toString()
}
