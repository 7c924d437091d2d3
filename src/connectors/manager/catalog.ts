import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../base/logging.ts'
import { RETRY } from '../../base/scheduling/compare-and-set.ts'
import { type Clock, type Random, randomName, within } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetter } from '../../inbox/index.ts'
import { CatalogChanges, ID_LENGTH, type Versioned } from '../../kv/catalog/changes.ts'
import { CatalogCopy } from '../../kv/catalog/copy.ts'
import { keyOf } from '../../kv/catalog/kind.ts'
import { type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { SettingChange } from '../../kv/meta/index.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import type { Backlog, Connector, ConnectorDefinition, ConnectorQueues } from '../contract.ts'
import { invalidDefinition, restoreDefinition } from '../definition.ts'
import { removedRules, withinLimits } from './former-rules.ts'
import { CONNECTOR_KIND, type ConnectorRecord, gatesOfRecord, withoutFormerLimits } from './records.ts'
import { updateWarnings } from './update-warnings.ts'

export interface CatalogOptions extends MetaAccess {
  queues: Pick<ConnectorQueues, 'ensure' | 'remove' | 'backlog' | 'retryDeadLetter'>
  settings?: CountQuotas
  clock: Clock
  random: Random
  log: Logger
}

/** Maximum time in ms for which an update waits for the size of the backlog, which it needs only for its warnings. */
const BACKLOG_MS_MAX = 2_000

/** Changes the stored connectors, and updates their message queues to match. */
export class ConnectorCatalog extends CatalogChanges<ConnectorRecord> {
  readonly copy: CatalogCopy<ConnectorRecord>
  readonly meta: MetaSettings
  readonly #options: CatalogOptions
  readonly #warnings = new WeakMap<ConnectorRecord, string[]>()

  constructor(options: CatalogOptions) {
    const copy = new CatalogCopy(CONNECTOR_KIND, options.local, options.log)
    const meta = new MetaSettings(options, options.clock)
    super(copy, meta)
    this.copy = copy
    this.meta = meta
    this.#options = options
  }

  protected quotaFor({ tenant }: ConnectorRecord): number {
    return countQuotaOf(this.#options.settings, tenant, 'connectorsMax')
  }

  connectorOf(record: ConnectorRecord): Connector {
    const { tenant, id, name, version, paused, definition, originCluster, remoteSession } = record
    const source = this.copy.declarers(record).length > 0 ? 'config' : 'api'
    return { tenant, name, id, version, source, paused, definition, originCluster, remoteSession }
  }

  /** Returns the connector with everything that a runner needs. */
  runnableOf(record: ConnectorRecord): Connector {
    const { definition, formerRules = [] } = record
    const formerDefinitions = formerRules.flatMap((rules) => restoreDefinition({ ...definition, ...rules }) ?? [])
    return { ...this.connectorOf(record), formerDefinitions }
  }

  backlogs(record: ConnectorRecord): Promise<Backlog[]> {
    const connector = this.connectorOf(record)
    const { partitions: length } = record.definition
    return Promise.all(Array.from({ length }, (_, partition) => this.#options.queues.backlog(connector, partition)))
  }

  retryDeadLetter(record: ConnectorRecord, letter: DeadLetter): Promise<void> {
    return this.#options.queues.retryDeadLetter(this.connectorOf(record), letter)
  }

  /** Returns what the {@link change} that stored this record does to queued messages. */
  warningsOf(record: ConnectorRecord): string[] {
    return this.#warnings.get(record) ?? []
  }

  /** Builds the record of a new connector without storing it. Use it in the `edit` callback of {@link change}. */
  created(name: string, definition: ConnectorDefinition): ConnectorRecord {
    const id = randomName(this.#options.random, ID_LENGTH)
    const tenant = definition.tenant as TenantId
    return { id, tenant, name, version: 1, paused: false, state: 'starting', declaredBy: [], definition }
  }

  /**
   * Returns a copy of the connector's record with a new definition, to be stored through {@link change}. The
   * connector's type and its number of queues (`partitions`) cannot change, because queued messages would be lost or
   * reordered. It throws if they do.
   */
  redefined(record: ConnectorRecord, definition: ConnectorDefinition): ConnectorRecord {
    if (isDeepStrictEqual(record.definition, definition)) return record
    for (const key of ['type', 'partitions'] as const) {
      if (record.definition[key] === definition[key]) continue
      const problem = `cannot be changed from ${record.definition[key]} to ${definition[key]}; create a connector with another name, and delete this one once its backlog is empty`
      throw invalidDefinition([{ key, problem }])
    }
    const removed = removedRules(record.definition, definition)
    const kept = withinLimits([...(removed === null ? [] : [removed]), ...(record.formerRules ?? [])], definition)
    const formerRules = kept.length === 0 ? undefined : kept
    return { ...record, version: record.version + 1, state: 'starting', definition, formerRules }
  }

  protected override withCurrentDefaults(record: ConnectorRecord, fields: readonly string[]): ConnectorRecord {
    return this.redefined(record, withoutFormerLimits(record.definition, fields))
  }

  override async replace(
    key: string,
    stored: Versioned<ConnectorRecord>,
    next: ConnectorRecord | null,
    others: readonly SettingChange[],
  ): Promise<boolean> {
    const { clock, log } = this.#options
    const before = stored.record
    if (next !== null && next !== before)
      for (const gate of gatesOfRecord(next))
        await this.meta.requireGate(gate, `Cannot store connector "${next.name}" with this type or these options yet`)
    if (!before || !next || before.definition === next.definition) return super.replace(key, stored, next, others)
    // Read the backlog first, because the new definition may drain it immediately.
    const backlogs = await within(clock, BACKLOG_MS_MAX, this.backlogs(before)).catch(() => null)
    if (!(await super.replace(key, stored, next, others))) return false
    const warnings = updateWarnings(before, next, backlogs ?? null)
    this.#warnings.set(next, warnings)
    if (warnings.length > 0)
      log.warn({ connector: next.name, tenant: next.tenant, warnings }, 'Connector update affects queued messages')
    return true
  }

  apply(first: ConnectorRecord): Promise<ConnectorRecord | null> {
    let record = first
    return this.retrying(keyOf(first), async () => {
      const { id, version, state } = record
      if (state === 'applied') return record
      await this.#options.queues.ensure(this.connectorOf(record))
      const latest = await this.change<ConnectorRecord | null>(keyOf(record), (stored) =>
        stored?.id === id && stored.version === version && stored.state === 'starting'
          ? { ...stored, state: 'applied' }
          : stored,
      )
      if (latest?.id !== id) return null
      record = latest
      return RETRY
    })
  }

  protected deleteData(tombstone: ConnectorRecord): Promise<void> {
    return this.#options.queues.remove(this.connectorOf(tombstone))
  }
}
