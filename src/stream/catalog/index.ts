import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { checkVersion } from '../../base/version-check.ts'
import type { TenantId } from '../../domain/ids.ts'
import { ConfiguredDefinitions } from '../../kv/catalog/configured.ts'
import type { CatalogListener } from '../../kv/catalog/copy.ts'
import { ChangeFinisher } from '../../kv/catalog/finisher.ts'
import { type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Liveness } from '../../kv/files/follower.ts'
import type { Stream, StreamDefinition, StreamStore } from '../contract.ts'
import { checkedStreamDefinition, isStreamName, parseStreamDefinition } from '../definition.ts'
import { type ChangeParts, redefined, StreamChanges } from './changes.ts'
import {
  type ConfiguredOptions,
  type ConfiguredStream,
  configuredStreams,
  fieldsOf,
  streamFileRules,
} from './file-rules.ts'
import { LocalCopy } from './local-copy.ts'
import { StreamMeter } from './meter.ts'
import { StreamRecorder } from './recorder.ts'
import { type CatalogRecord, keyOf } from './records.ts'
import { StreamRepairer } from './repairer.ts'

type ConfiguredStreams = ConfiguredDefinitions<CatalogRecord, ConfiguredStream>

/** The cluster metadata, as the range layer provides it. */
export interface MetadataRanges {
  meta: MetaAccess['local']
  metaRanges: MetaAccess['meta']
  clusterSettings?: Liveness
  led(keySpace: 'cluster'): readonly unknown[]
}

export interface CatalogOptions extends ChangeParts {
  ranges: MetadataRanges
  store: Pick<StreamStore, 'configure' | 'repair' | 'remove' | 'append' | 'rangeOf' | 'usage' | 'changedBytes'>
  node: string
  log: Logger
}

/**
 * The stream definitions in the cluster metadata, with the parts of this node that follow them: the recorder, the
 * repairer and the meter.
 */
export class StreamCatalog implements MetricSource {
  readonly recorder: StreamRecorder
  readonly repairer: StreamRepairer
  readonly meter: StreamMeter
  readonly #copy: LocalCopy
  readonly #changes: StreamChanges
  readonly #configured: ConfiguredStreams
  readonly #finisher: ChangeFinisher<CatalogRecord>

  constructor(options: CatalogOptions) {
    const { ranges, node, clock, log } = options
    const copy = new LocalCopy(ranges.meta, log)
    const changes = new StreamChanges(options, copy, { meta: ranges.metaRanges, local: ranges.meta })
    const meta = new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock)
    this.#configured = new ConfiguredDefinitions(
      { copy, changes, meta, local: ranges.meta, self: node, peers: ranges.clusterSettings, clock, log },
      streamFileRules(changes),
    )
    const leadsMetadata = () => ranges.led('cluster').length > 0
    this.#copy = copy
    this.#changes = changes
    this.#finisher = new ChangeFinisher({ copy, changes, isResponsible: leadsMetadata, clock, log })
    this.repairer = new StreamRepairer(options, copy, changes)
    this.recorder = new StreamRecorder(options, copy, changes, this.repairer)
    this.meter = new StreamMeter(options, copy, this.recorder)
  }

  start(): void {
    this.#finisher.start()
    this.#configured.follower.start()
  }

  stop(): void {
    this.#finisher.stop()
    this.#configured.follower.stop()
    this.#copy.stop()
  }

  /** Returns the streams that record nothing because of a restore. */
  restoring(): Stream[] {
    return [...this.#copy.restoring.values()]
  }

  collect(sink: MetricSink): void {
    this.meter.collect(sink)
  }

  /** Sets the streams of this node's configuration. They are stored in the background. */
  configure(streams: ConfiguredOptions, emptyLimits?: ReadonlySet<string>): void {
    this.#configured.replace(configuredStreams(streams, emptyLimits))
  }

  /** Waits until the streams of this node's configuration are recording, for at most `msMax`. */
  configured(msMax: number): Promise<void> {
    return this.#configured.follower.settled(msMax)
  }

  warnings(): string[] {
    return this.#configured.warnings()
  }

  notInEffect(): ReturnType<ConfiguredStreams['notInEffect']> {
    return this.#configured.notInEffect()
  }

  /** Returns one line for each reason why `streams` cannot replace those of this node's configuration. */
  conflicts(streams: ConfiguredOptions): string[] {
    return this.#configured.conflicts(configuredStreams(streams))
  }

  /** Reads this node's copy, which may lag by a moment. */
  get(tenant: TenantId, name: string): Stream | null {
    const record = this.#copy.records.get(keyOf({ tenant, name }))
    return record === undefined ? null : this.#copy.streamOf(record)
  }

  /** Like {@link get}, but asks the metadata's leader before it answers null. */
  async find(tenant: TenantId, name: string): Promise<Stream | null> {
    if (!isStreamName(name)) return null
    const key = keyOf({ tenant, name })
    const record = this.#copy.records.get(key) ?? (await this.#changes.read(key))
    return record && this.#copy.streamOf(record)
  }

  /** Lists one tenant's streams by name, or all if `tenant` is null. */
  list(tenant: TenantId | null, countMax?: number, after?: string): Stream[] {
    return this.#copy.list(tenant, countMax, after).map((record) => this.#copy.streamOf(record))
  }

  /** Returns the first stream of {@link list} whose `<tenant>/<name>` is above `key`. */
  after(tenant: TenantId | null, key: string): Stream | undefined {
    const record = this.#copy.after(tenant, key)
    return record && this.#copy.streamOf(record)
  }

  /** Calls `listener` after each change of this node's copy. Returns a stop function. */
  watch(listener: CatalogListener<Stream>): () => void {
    return this.#copy.watch(listener)
  }

  /** Resolves once every later publish on any node is recorded. Rejects with CONFLICT if the name is taken. */
  async create(input: StreamDefinition): Promise<Stream> {
    const definition = checkedStreamDefinition(input)
    const record = await this.#changes.change(keyOf(definition), (stored) => {
      if (stored === null) return this.#changes.created(definition)
      throw new BrokerError(
        'CONFLICT',
        `Stream "${stored.name}" already exists in tenant "${stored.tenant}": change it with \`flockmq streams update\``,
      )
    })
    return this.#applied(record)
  }

  /** Sets the given fields, and keeps the stored value of the others. With `version`, the stream must still have it. */
  async update(
    { tenant, name, ...changes }: Pick<StreamDefinition, 'tenant' | 'name'> & Partial<StreamDefinition>,
    version?: number,
  ): Promise<Stream> {
    const record = await this.#changes.change(keyOf({ tenant, name }), (stored) => {
      const current = stored ?? notFound({ tenant, name })
      checkVersion(`stream "${name}"`, version, current.version)
      const definition = parseStreamDefinition(tenant, name, changes, current)
      return this.#changes.updated(current, fieldsOf, () => redefined(current, definition))
    })
    return this.#applied(record)
  }

  /** Returns false if there was no such stream. */
  async delete(tenant: TenantId, name: string): Promise<boolean> {
    if (!isStreamName(name)) return false
    let deleted = null as CatalogRecord | null
    await this.#changes.change(keyOf({ tenant, name }), (stored) => {
      // Deleting ends an abandoned restore. A stream from a configuration file is then created again, empty.
      deleted = stored === null || stored.state === 'restoring' ? stored : this.#changes.editable(stored)
      return null
    })
    if (deleted === null) return false
    await this.#changes.purgeRequested(deleted)
    return true
  }

  /**
   * Creates a stream in the state `restoring`. One with the same name is deleted first, and its `declaredBy` is kept. If
   * that one is being restored from the same id, it is returned instead.
   */
  async beginRestore(input: StreamDefinition, restoredFrom: string): Promise<Stream> {
    const definition = checkedStreamDefinition(input)
    let replaced = null as CatalogRecord | null
    const record = await this.#changes.change(keyOf(definition), (stored): CatalogRecord => {
      const isResumed = stored?.state === 'restoring' && stored.restoredFrom === restoredFrom
      replaced = isResumed ? null : stored
      if (isResumed) return stored
      const declaredBy = stored?.declaredBy ?? []
      return { ...this.#changes.created(definition), state: 'restoring', declaredBy, restoredFrom }
    })
    if (replaced !== null) await this.#changes.purgeRequested(replaced)
    return this.#applied(record)
  }

  /** Makes a restored stream record. */
  async finishRestore(tenant: TenantId, name: string): Promise<Stream> {
    const record = await this.#changes.change(keyOf({ tenant, name }), (stored): CatalogRecord => {
      const current = stored ?? notFound({ tenant, name })
      return current.state === 'restoring' ? { ...current, version: current.version + 1, state: 'starting' } : current
    })
    return this.#applied(record)
  }

  async #applied(record: CatalogRecord): Promise<Stream> {
    return this.#copy.streamOf(await this.#changes.applyRequested(record))
  }
}

function notFound({ tenant, name }: Pick<Stream, 'tenant' | 'name'>): never {
  throw new BrokerError('NOT_FOUND', `There is no stream "${name}" in tenant "${tenant}"`)
}
