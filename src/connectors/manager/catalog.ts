import { isDeepStrictEqual } from 'node:util'
import { type Clock, type Random, randomName, within } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId, TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { type CountLimit, type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { MetaChange, SettingChange } from '../../kv/meta/index.ts'
import type { Backlog, Connector, ConnectorDefinition, ConnectorQueues } from '../contract.ts'
import { CONNECTORS_MAX, invalidDefinition, redactDefinition, restoreDefinition } from '../definition.ts'
import { kindOf } from '../kinds.ts'
import { removedRules, withinLimits } from './former-rules.ts'
import {
  BRIDGE_STATE_GATE,
  CONNECTORS_GATE,
  CONNECTORS_SECTION,
  type ConnectorRecord,
  decodeRecord,
  encodeRecord,
  keyOf,
  logFields,
  needsBridgeStateGate,
  TOMBSTONES_SECTION,
} from './records.ts'
import { updateWarnings } from './update-warnings.ts'

export interface CatalogOptions extends MetaAccess {
  queues: Pick<ConnectorQueues, 'ensure' | 'remove' | 'backlog'>
  clock: Clock
  random: Random
  log: Logger
}

/**
 * Maximum compare-and-set attempts for one change to a connector. Conflicts are expected when several nodes start at
 * once, because each stores the connectors from its configuration.
 */
const ATTEMPTS_MAX = 16
/** Maximum time in ms for which an update waits for the size of the backlog, which it needs only for its warnings. */
const BACKLOG_MS_MAX = 2_000
const ID_LENGTH = 12

/**
 * The catalog of stored connectors. Reads use a local copy. Changes use compare-and-set, and the connectors' message
 * queues are updated to match.
 */
export class ConnectorCatalog {
  readonly #options: CatalogOptions
  readonly #settings: MetaSettings
  readonly #records = new Map<string, ConnectorRecord>()
  readonly #tombstones = new Map<string, ConnectorRecord>()

  constructor(options: CatalogOptions) {
    this.#options = options
    this.#settings = new MetaSettings(options, options.clock)
  }

  /** This node's copy of the connectors, by `<tenant>/<name>`. */
  get records(): ReadonlyMap<string, ConnectorRecord> {
    return this.#records
  }

  /**
   * This node's copy of the tombstones: the records of deleted connectors whose queues are not removed yet. Keyed by
   * connector id.
   */
  get tombstones(): ReadonlyMap<string, ConnectorRecord> {
    return this.#tombstones
  }

  get isEnabled(): boolean {
    return this.#options.local.state.isOpen(CONNECTORS_GATE)
  }

  get storesBridgeState(): boolean {
    return this.#options.local.state.isOpen(BRIDGE_STATE_GATE)
  }

  /**
   * Keeps this node's copy of the stored connectors current, and calls `changed` after each change. Returns a function
   * that stops watching.
   */
  follow(changed: () => void): () => void {
    return this.#options.local.watch((change) => {
      if (this.#copy(change)) changed()
    })
  }

  /** Returns the nodes whose configuration defines this connector, except nodes that have been decommissioned. */
  declarers({ declaredBy }: ConnectorRecord): NodeId[] {
    return declaredBy.filter((node) => !this.#options.local.state.gone.has(node))
  }

  connectorOf(record: ConnectorRecord): Connector {
    const { id, name, version, paused, definition, originCluster, remoteSession } = record
    const source = this.declarers(record).length > 0 ? 'config' : 'api'
    return {
      tenant: definition.tenant as TenantId,
      name,
      id,
      version,
      source,
      paused,
      definition,
      originCluster,
      remoteSession,
    }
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

  /**
   * Like {@link change}, for an edit that may replace a definition. Logs and returns warnings about what that does to
   * queued messages.
   */
  async redefine(
    key: string,
    edit: (stored: ConnectorRecord | null) => ConnectorRecord,
  ): Promise<{ record: ConnectorRecord; warnings: string[] }> {
    // Read the backlog first, because the new definition may drain it immediately.
    const known = this.#records.get(key)
    const reading = known && within(this.#options.clock, BACKLOG_MS_MAX, this.backlogs(known))
    const backlogs = (await reading?.catch(() => null)) ?? null
    let before = null as ConnectorRecord | null
    const record = await this.change(key, (stored) => {
      before = stored
      return edit(stored)
    })
    const warnings = before === null ? [] : updateWarnings(before, record, backlogs)
    if (warnings.length > 0) {
      this.#options.log.warn({ ...logFields(record), warnings }, 'Connector update affects queued messages')
    }
    return { record, warnings }
  }

  /** Reads a connector from the leader of the metadata range. */
  async read(key: string): Promise<ConnectorRecord | null> {
    return (await this.#readVersioned(key)).record
  }

  /** Builds the record of a new connector without storing it. Use it in the `edit` callback of {@link change}. */
  created(name: string, definition: ConnectorDefinition): ConnectorRecord {
    const id = randomName(this.#options.random, ID_LENGTH)
    return { id, name, version: 1, paused: false, applied: false, declaredBy: [], definition }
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
    const removed = this.#options.local.state.isOpen(BRIDGE_STATE_GATE)
      ? removedRules(record.definition, definition)
      : null
    const kept = withinLimits([...(removed === null ? [] : [removed]), ...(record.formerRules ?? [])], definition)
    const formerRules = kept.length === 0 ? undefined : kept
    return { ...record, version: record.version + 1, applied: false, definition, formerRules }
  }

  /**
   * Updates a stored connector. `edit` receives the current record. It returns the new record, the same record to
   * change nothing, or null to delete the connector and leave a tombstone. After a concurrent change, `edit` is called
   * again.
   */
  async change<Result extends ConnectorRecord | null>(
    key: string,
    edit: (stored: ConnectorRecord | null) => Result,
  ): Promise<Result> {
    await this.#settings.requireGate(CONNECTORS_GATE, 'Connectors are not enabled yet')
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const { record, version } = await this.#readVersioned(key)
      const next = edit(record)
      if (next === record) return next
      const gate = next && kindOf(next.definition.type).gate
      if (gate) await this.#settings.requireGate(gate, `Connectors of type ${next.definition.type} are not enabled yet`)
      if (next !== null && needsBridgeStateGate(next))
        await this.#settings.requireGate(
          BRIDGE_STATE_GATE,
          `Cannot store bridge "${next.name}" with resendRetained or a restored client id yet`,
        )
      const changes: SettingChange[] = [
        { section: CONNECTORS_SECTION, name: key, value: next && encodeRecord(next), expected: version },
      ]
      if (next === null && record !== null) {
        const definition = redactDefinition(record.definition) as ConnectorDefinition
        changes.push({
          section: TOMBSTONES_SECTION,
          name: record.id,
          value: encodeRecord({ ...record, definition, formerRules: undefined }),
          expected: null,
        })
      }
      const limits = record === null && next !== null ? [limitOf(next)] : []
      if (await this.#settings.write('connector', changes, limits)) return next
    }
    throw busy(key)
  }

  /**
   * Creates or updates a connector's queues and subscriptions to match its stored definition, and then records that
   * this is done. Starts again if the definition was changed meanwhile.
   */
  async apply(first: ConnectorRecord): Promise<void> {
    let record = first
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      await this.#options.queues.ensure(this.connectorOf(record))
      const { id, version } = record
      const latest = await this.change(keyOf(record), (stored) =>
        stored?.id === id && stored.version === version && !stored.applied ? { ...stored, applied: true } : stored,
      )
      if (latest?.id !== id || latest.applied) return
      record = latest
    }
    throw busy(keyOf(first))
  }

  /** Finishes deleting a connector: removes its message queues, and then the record that marks it as deleted. */
  async purge(record: ConnectorRecord): Promise<void> {
    await this.#options.queues.remove(this.connectorOf(record))
    await this.#settings.write('connector', [
      { section: TOMBSTONES_SECTION, name: record.id, value: null, expected: null },
    ])
  }

  /** Applies a metadata change to the local copy. Returns false if it does not concern connectors. */
  #copy(change: MetaChange): boolean {
    if (change.type === 'gate') return change.gate === CONNECTORS_GATE
    if (change.type !== 'setting' && change.type !== 'setting-removed') return false
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== CONNECTORS_SECTION && section !== TOMBSTONES_SECTION) return false
    const copy = section === CONNECTORS_SECTION ? this.#records : this.#tombstones
    const record = change.type === 'setting' ? decodeRecord(change.setting.value) : null
    if (record !== null) copy.set(name, record)
    else copy.delete(name)
    if (record === null && change.type === 'setting') {
      this.#options.log.warn({ connector: name }, 'Ignoring a connector that this version cannot read')
    }
    return true
  }

  async #readVersioned(key: string): Promise<{ record: ConnectorRecord | null; version: number }> {
    const setting = await this.#settings.read(CONNECTORS_SECTION, key)
    if (setting === null) return { record: null, version: 0 }
    const record = decodeRecord(setting.value)
    if (record !== null) return { record, version: setting.version }
    throw new BrokerError(
      'CONFLICT',
      `Connector "${key}" was stored by a newer version of FlockMQ; send the request to an upgraded node`,
    )
  }
}

function limitOf({ name }: ConnectorRecord): CountLimit {
  const refusal = `Cannot create connector "${name}": the cluster has the maximum of ${CONNECTORS_MAX}; delete one first`
  return { section: CONNECTORS_SECTION, prefix: '', countMax: CONNECTORS_MAX, refusal }
}

function busy(key: string): BrokerError {
  return new BrokerError('OVERLOADED', `Connector "${key}" is being changed concurrently; try again`)
}
