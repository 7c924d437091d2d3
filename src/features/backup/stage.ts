/** The interface between backup and the kinds of data that it stores. README.md shows how to add one. */

import type { FirstUserKey, FirstUserOptions } from '../../auth/builtin/first-user.ts'
import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { ExportPosition, InboxExporter, InboxRestorer } from '../../inbox/index.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { SessionRoutes } from '../../mqtt/subscriptions/session-routes.ts'
import type { RetainExporter, RetainRestorer } from '../../retain/index.ts'
import type { DefaultPrefix, SettingsSource } from '../../tenant/index.ts'
import { type BackupRecord, RecordFormat, type RecordType } from './format/index.ts'
import type { RestoreOptions, RestoreReport } from './restore/report.ts'

/**
 * All that a backup knows about one kind of data. A stage has no state, so the commands can use it without a node. On a
 * node, its methods get the `parts` of the running feature that declared it.
 */
export interface BackupStage<Parts = unknown> {
  name: string
  /** Stages are exported and restored in ascending order. README.md lists the values in use. */
  order: number
  types?: readonly RecordType[]
  export?: {
    /** The byte that stands for the stage in a cursor. */
    code: number
    /** The stage is left out while this gate is closed, because a node of the previous release may serve the next page. */
    gate?: Gate | undefined
    /** Adds the records of one storage read. Returns the position at which to continue, or null at the end. */
    read(step: ExportStep, feature: Parts): Promise<ExportPosition | null> | ExportPosition | null
  }
  /** Returns the feature gates that the records need. If one is closed, the whole batch is refused. */
  requiredGates?(records: readonly BackupRecord[]): Gate[]
  /** Restores the records of a batch that belong to this stage. It must be idempotent. */
  restore?(step: RestoreStep, feature: Parts): Promise<void>
  /** Whether the cluster stores any data of this stage with a timestamp in cluster time. */
  hasTimedData?(parts: RestoreParts, feature: Parts): Promise<boolean>

  // The remaining members are hooks on the records of other stages. A hook returns the record itself if it does not apply.

  /** A further check of every record that is read or written. See {@link RecordType.problemOf}. */
  problemOf?(record: BackupRecord): string | null
  onExport?(record: BackupRecord, clock: Clock): BackupRecord
  /** Adjusts the message of a record after its timestamp was converted between civil time and cluster time. */
  onTimeShift?(shifted: Message, record: BackupRecord): Message
  /** Returns a function through which `flockmq restore` passes all records in order, before it sends them. */
  beforeSend?(): (record: BackupRecord) => BackupRecord
  /** Runs after `restore`, and returns the records that the later stages get. */
  passOn?(step: RestoreStep, feature: Parts): Promise<readonly BackupRecord[]> | readonly BackupRecord[]
  /**
   * The feature's topic prefix. If a tenant's backup has ordinary topics under it, a restore turns `setting` off, unless
   * the tenant already uses the feature.
   */
  prefix?: { setting: DefaultPrefix; isUsed(tenant: TenantId, feature: Parts): Promise<boolean> | boolean }
}

/** The stages that a node or command knows, and their record types. */
export class BackupFormat extends RecordFormat {
  /** In the order of export and restore. */
  readonly stages: readonly BackupStage[]

  constructor(stages: readonly BackupStage[]) {
    super(
      stages.flatMap(({ types }) => types ?? []),
      stages.flatMap(({ problemOf }) => problemOf ?? []),
    )
    this.stages = stages.toSorted((a, b) => a.order - b.order)
    const codes = stages.flatMap((stage) => stage.export?.code ?? [])
    const isByte = (code: number) => code === (code & 0xff)
    assert(new Set(codes).size === codes.length && codes.every(isByte), 'Each backup stage needs its own cursor byte')
    assert(new Set(stages.map(({ name }) => name)).size === stages.length, 'Two backup stages have the same name')
  }
}

/** The parts of a node that an export uses. */
export interface ExportParts {
  format: BackupFormat
  /** The `parts` of all running features, as one object. */
  features: object
  meta: MetaAccess['local']
  metaRanges: MetaAccess['meta']
  records: Pick<RecordStore, 'sync' | 'get' | 'getMany' | 'scan' | 'write'>
  /** Compares this node's replica of the meta range with the others, unless that was done within `ageMsMax`. */
  verifyMeta?(ageMsMax: number): Promise<void>
  /** The `firstUser` with which this node started. */
  firstUser?: FirstUserOptions
  exporters: { inbox: Pick<InboxExporter, 'page'>; retain: Pick<RetainExporter, 'page'> }
  clock: Clock
}

export interface RestoreParts extends ExportParts {
  inbox: InboxRestorer
  retain: RetainRestorer
  routes: Pick<SessionRoutes, 'add'>
  connectors: ConnectorControl
  settings: Pick<SettingsSource, 'of' | 'layers' | 'resolve'>
  timeline: { closeGaps(): Promise<void> }
  firstUserKeys: readonly FirstUserKey[]
  /** Whether a client can get the role `default` without a stored user. */
  hasUnstoredUsers: boolean
}

export interface BackupScope {
  /** The tenant to back up, or null for the whole cluster. */
  tenant: TenantId | null
  /** Whether the backup includes the connectors' secrets. If false, each secret is replaced by a placeholder. */
  withSecrets: boolean
  /** If false, the backup has definitions without the messages that they have recorded. Default: true. */
  withHistory?: boolean
  /** Default: true. */
  withUsage?: boolean
}

export interface ExportStep {
  parts: ExportParts
  scope: BackupScope
  /** Null at the start of the stage. It comes from the caller, so it must never select data outside the scope. */
  position: ExportPosition | null
  /** Converts the times that the record's type declares to civil time. */
  add(record: BackupRecord): void
  isFull(): boolean
}

export interface RestoreStep {
  parts: RestoreParts
  /** The validated records of the batch, of all types, in cluster time. */
  records: readonly BackupRecord[]
  options: RestoreOptions
  report: RestoreReport
}

export function metaSettingsOf({ metaRanges, meta, clock }: ExportParts): MetaSettings {
  return new MetaSettings({ meta: metaRanges, local: meta }, clock)
}

/** Returns the error for a record that the cluster must not store. The reason must not quote its content. */
export function invalidRecord({ parts }: RestoreStep, record: BackupRecord, reason: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot restore ${parts.format.describe(record)}: ${reason}`)
}

export function ofType<Name extends BackupRecord['type']>(records: readonly BackupRecord[], name: Name) {
  return records.filter((record): record is Extract<BackupRecord, { type: Name }> => record.type === name)
}

/** Returns the position of an export that continues at a key, or null if there is no key. */
export function positionAt(key: Uint8Array | string | null): ExportPosition | null {
  return key === null ? null : { from: typeof key === 'string' ? Buffer.from(key) : key, inside: null }
}
