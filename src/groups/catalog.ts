import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import { quoted } from '../base/options/option-mapping.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { TenantId } from '../domain/ids.ts'
import { ConfiguredDefinitions } from '../kv/catalog/configured.ts'
import { CatalogCopy } from '../kv/catalog/copy.ts'
import { ChangeFinisher } from '../kv/catalog/finisher.ts'
import { formerDefaultsIn, keyOf } from '../kv/catalog/kind.ts'
import { type MetaAccess, MetaSettings } from '../kv/controller/meta-settings.ts'
import type { Liveness } from '../kv/files/follower.ts'
import { type ChangeParts, GroupChanges } from './changes.ts'
import { type DeclaredGroup, type GroupAdmin, groupKeyOf } from './contract.ts'
import { type GroupOptions, isGroupName, validateGroupName } from './definition.ts'
import { type ConfiguredGroup, configuredGroups, fieldsOf, groupFileRules, retire } from './file-rules.ts'
import { GROUP_KIND, type GroupRecord } from './records.ts'

/** Interval at which groups are declared again. That restores a queue or route that an unsafe recovery has lost. */
const REDECLARE_MS = 5 * 60_000
/** Maximum groups in one such round. The next round continues after them, so more groups cost no more. */
const REDECLARED_MAX = 1_000
/** Groups that are declared concurrently, and so share their Raft entries. */
const REDECLARE_BATCH = 100

export interface GroupCatalogParts extends ChangeParts {
  ranges: {
    meta: MetaAccess['local']
    metaRanges: MetaAccess['meta']
    clusterSettings?: Liveness
    led(keySpace: 'cluster'): readonly unknown[]
  }
  node: string
  log: Logger
}

/** The declared groups in the cluster metadata. */
export class GroupCatalog implements GroupAdmin {
  readonly configured: ConfiguredDefinitions<GroupRecord, ConfiguredGroup>
  readonly #parts: GroupCatalogParts
  readonly #meta: MetaSettings
  readonly #copy: CatalogCopy<GroupRecord>
  readonly #changes: GroupChanges
  readonly #finisher: ChangeFinisher<GroupRecord>
  readonly #redeclaring: BackgroundTask
  /** The key of the last group that was declared again. */
  #redeclaredKey = ''

  constructor(parts: GroupCatalogParts) {
    const { ranges, inbox, clock, log } = parts
    const meta = new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock)
    const copy = new CatalogCopy(GROUP_KIND, ranges.meta, log)
    const changes = new GroupChanges(parts, copy, meta)
    this.configured = new ConfiguredDefinitions(
      { copy, changes, meta, local: ranges.meta, self: parts.node, peers: ranges.clusterSettings, clock, log },
      groupFileRules(changes, meta),
    )
    this.#parts = parts
    this.#meta = meta
    this.#copy = copy
    this.#changes = changes
    this.#finisher = new ChangeFinisher({ copy, changes, isResponsible: () => this.#leadsMetadata, clock, log })
    this.#redeclaring = new BackgroundTask(clock, () => void this.#redeclare())
    inbox.declared.onUnclaimed = async ({ tenant, group: name }) => {
      const record = copy.records.get(keyOf({ tenant, name }))
      if (record !== undefined) await this.#declareAgain(record)
    }
    copy.follow((_, record, before) => {
      if (before !== null && before.filter !== record?.filter) inbox.declared.set(groupKeyOf(before), null)
      if (record === null) return
      inbox.declared.set(groupKeyOf(record), record)
      this.#redeclaring.hurry(REDECLARE_MS)
    })
  }

  start(): void {
    this.#finisher.start()
    this.configured.follower.start()
  }

  stop(): void {
    this.#finisher.stop()
    this.configured.follower.stop()
    this.#copy.stop()
    this.#redeclaring.stop()
  }

  /** Sets the groups of this node's configuration. They are stored in the background. */
  configure(groups: Readonly<Record<string, GroupOptions>>): void {
    this.configured.replace(configuredGroups(groups))
  }

  /** Waits until the groups of this node's configuration collect, for at most `msMax`. */
  whenConfigured(msMax: number): Promise<void> {
    return this.configured.follower.settled(msMax)
  }

  list(tenant: TenantId | null, countMax?: number, after?: string): DeclaredGroup[] {
    return this.#copy.list(tenant, countMax, after).map((record) => this.#groupOf(record))
  }

  async get(tenant: TenantId, name: string): Promise<DeclaredGroup> {
    const record = isGroupName(name) ? await this.#changes.read(keyOf({ tenant, name })) : null
    return this.#groupOf(record ?? notFound(tenant, name))
  }

  create(tenant: TenantId, name: string, input: unknown): Promise<DeclaredGroup> {
    return this.#store(tenant, name, input, (stored) => {
      if (stored === null) return
      const text = `Group "${name}" already exists in tenant "${tenant}": change it with \`flockmq groups update\``
      throw new BrokerError('CONFLICT', text)
    })
  }

  update(tenant: TenantId, name: string, input: unknown): Promise<DeclaredGroup> {
    return this.#store(tenant, name, input, (stored) => stored ?? notFound(tenant, name))
  }

  /** Returns a backup's group with today's defaults in place of the former ones, as an upgrade would leave it. */
  upgraded(record: GroupRecord): GroupRecord {
    if (!this.#copy.liftsLimits) return record
    return this.#changes.withCurrentDefaults(record, formerDefaultsIn(GROUP_KIND, record))
  }

  /** Creates or updates a group from a backup. */
  async restore(tenant: TenantId, name: string, input: unknown): Promise<void> {
    validateGroupName(name)
    const record = await this.#changes.change<GroupRecord>(keyOf({ tenant, name }), async (stored) => {
      const next = await this.#changes.recordOf({ tenant, name }, input, stored && this.#changes.editable(stored))
      this.#changes.restored.add(next)
      return next
    })
    await this.#changes.applyRequested(record)
  }

  async delete(tenant: TenantId, name: string): Promise<boolean> {
    if (!isGroupName(name)) return false
    let deleted = null as GroupRecord | null
    await this.#changes.change(keyOf({ tenant, name }), async (stored) => {
      deleted = stored && this.#changes.editable(stored)
      if (deleted?.wasConfigured) await retire(this.#meta, deleted)
      return null
    })
    if (deleted === null) return false
    await this.#changes.purgeRequested(deleted)
    return true
  }

  /** Resolves when a group collects, also if the request that stored it was interrupted. */
  async whenCollecting(tenant: TenantId, name: string): Promise<void> {
    await this.#changes.applyRequested((await this.#changes.read(keyOf({ tenant, name }))) ?? notFound(tenant, name))
  }

  async #store(
    tenant: TenantId,
    name: string,
    input: unknown,
    check: (stored: GroupRecord | null) => void,
  ): Promise<DeclaredGroup> {
    validateGroupName(name)
    const record = await this.#changes.change<GroupRecord>(keyOf({ tenant, name }), (stored) => {
      check(stored)
      const next = () => this.#changes.recordOf({ tenant, name }, input, stored)
      return stored === null ? next() : this.#changes.updated(stored, fieldsOf, next)
    })
    return this.#groupOf(await this.#changes.applyRequested(record))
  }

  #groupOf({ wasConfigured: _, areLimitsChosen: __, ...group }: GroupRecord): DeclaredGroup {
    return { ...group, declaredBy: this.#copy.declarers(group) }
  }

  get #leadsMetadata(): boolean {
    return this.#parts.ranges.led('cluster').length > 0
  }

  async #redeclare(): Promise<void> {
    const { clock } = this.#parts
    const untilMs = clock.monotonic() + REDECLARE_MS
    if (this.#copy.records.size > 0) this.#redeclaring.hurry(REDECLARE_MS)
    for (let count = 0; count < REDECLARED_MAX; count += REDECLARE_BATCH) {
      if (!this.#leadsMetadata || clock.monotonic() >= untilMs) return
      const records = this.#copy.list(null, REDECLARE_BATCH + 1, this.#redeclaredKey)
      const batch = records.slice(0, REDECLARE_BATCH)
      this.#redeclaredKey = records.length > batch.length ? keyOf(batch.at(-1)!) : ''
      await Promise.all(batch.map((record) => this.#declareAgain(record)))
      if (this.#redeclaredKey === '') return
    }
  }

  async #declareAgain(record: GroupRecord): Promise<void> {
    if (record.state !== 'collecting') return
    await this.#changes.declare(record).catch((err: unknown) => {
      this.#parts.log.debug(
        { err, group: record.name, tenant: record.tenant },
        "Cannot verify a declared group's queue",
      )
    })
  }
}

function notFound(tenant: TenantId, name: string): never {
  const hint = name.startsWith('$share/') ? ': give only the NAME of $share/NAME/FILTER' : ''
  throw new BrokerError('NOT_FOUND', `There is no declared group ${quoted(name)} in tenant "${tenant}"${hint}`)
}
