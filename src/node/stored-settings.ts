import { STATEFUL_ROLES } from '../cluster/roles.ts'
import type { Config } from '../config/index.ts'
import { DEFAULT_TENANT } from '../domain/ids.ts'
import { KEY_SPACE_RULES } from '../kv/balance/rules.ts'
import type { Field, Fields, FileRecord } from '../kv/files/decide.ts'
import { FileFollower, type FollowerParts } from '../kv/files/follower.ts'
import { fileRecord, sectionOf } from '../kv/files/records.ts'
import { type ClusterSettings, REPLICAS_KIND } from '../runtime/settings/cluster-settings.ts'
import { filesOf, settingOf, TENANTS_KIND, toFields, toOverrides, valueIn } from '../runtime/settings/tenant-fields.ts'
import { COMMON_SECTION } from '../runtime/settings/tenant-records.ts'
import { deletesData, type SettingsSource } from '../tenant/index.ts'
import { USAGE_DAYS_DEFAULT, USAGE_KIND } from '../tenant/usage/usage-retention.ts'
import { CONFIGURED_MS_MAX } from './pending-definitions.ts'

export interface StoredSettingsParts extends FollowerParts {
  settings: Pick<SettingsSource, 'layers' | 'setStored'>
  nodes: Pick<ClusterSettings, 'withRole' | 'watch' | 'reportUnstored'>
}

/**
 * Connects the replica counts, the retention of usage and the stored tenant settings to the rules of `kv/files`.
 * Every process follows the stored values.
 * Only a main process calls {@link apply}, and only the files of nodes whose roles use a key count for it.
 */
export class StoredSettings {
  readonly #parts: StoredSettingsParts
  readonly #tenants: FileFollower
  readonly #replicas: FileFollower
  readonly #usage: FileFollower
  readonly #unwatch: () => void
  /** The nodes whose files count, by role. */
  #nodes: Readonly<Record<string, readonly string[]>> = {}
  #file = new Map<string, Fields>()

  constructor(parts: StoredSettingsParts) {
    this.#parts = parts
    this.#tenants = new FileFollower(parts, {
      name: TENANTS_KIND,
      lastKey: DEFAULT_TENANT,
      nodes: () => this.#nodes.mqtt!,
      deletes: (key, field, from, to) => this.#deletes(key, field, from, to),
    })
    this.#replicas = new FileFollower(parts, {
      name: REPLICAS_KIND,
      nodes: (service) => this.#nodes[service] ?? [],
      deletes: (_service, _field, from = KEY_SPACE_RULES.voters, to = KEY_SPACE_RULES.voters) => to < from,
    })
    this.#usage = new FileFollower(parts, {
      name: USAGE_KIND,
      nodes: () => [...new Set(STATEFUL_ROLES.flatMap((role) => this.#nodes[role] ?? []))],
      deletes: (_key, _field, from = USAGE_DAYS_DEFAULT, to = USAGE_DAYS_DEFAULT) => to < from,
    })
    this.#updateNodes()
    parts.nodes.reportUnstored(() => this.#failure())
    parts.nodes.watch(() => this.#updateNodes())
    this.#unwatch = parts.local.watch((change) => {
      if (change.type !== 'setting' && change.type !== 'setting-removed') return this.#updateNodes()
      const { section, name } = change.type === 'setting' ? change.setting : change
      if (section === sectionOf(TENANTS_KIND)) this.#load(name)
      // The other entries inherit from these two.
      if (section === COMMON_SECTION || (section === sectionOf(TENANTS_KIND) && name === DEFAULT_TENANT))
        this.#tenants.recheck()
    })
  }

  /** Stores the file in the background. Await it before storing the file's groups, which take their tenant's settings. */
  async apply(config: Config): Promise<void> {
    this.#replace(config)
    await Promise.all([this.#tenants, this.#replicas, this.#usage].map((each) => each.settled(CONFIGURED_MS_MAX)))
  }

  #replace(config: Config): void {
    const { roles } = config.node
    const counts = STATEFUL_ROLES.filter((service) => roles.includes(service)).map((service): [string, Fields] => {
      const { replicas } = config[service]
      return [service, replicas === KEY_SPACE_RULES.voters ? {} : { replicas }]
    })
    if (counts.length > 0) {
      this.#replicas.replace(new Map(counts))
      this.#replicas.start()
      const { retentionDays } = config.usage
      this.#usage.replace(new Map([[USAGE_KIND, retentionDays === USAGE_DAYS_DEFAULT ? {} : { retentionDays }]]))
      this.#usage.start()
    }
    if (!roles.includes('mqtt')) return
    this.#file = new Map()
    for (const [tenant, settings] of Object.entries(config.tenants)) {
      const fields = toFields(settings)
      if (tenant !== DEFAULT_TENANT && Object.keys(fields).length > 0) this.#file.set(tenant, fields)
    }
    // This entry is always stored, and last. Once it has a value, the files of all nodes are therefore complete.
    this.#file.set(DEFAULT_TENANT, toFields(config.tenants.default))
    this.#tenants.replace(this.#file)
    this.#tenants.start()
  }

  /** Returns the warnings that the response to a reload shows. */
  warnings(): string[] {
    const failure = this.#failure()
    if (failure !== null) return [failure]
    if (this.#record(DEFAULT_TENANT)?.value == null) return []
    if (!this.#tenants.isSettled)
      return ['tenants: the change is not stored yet, which needs a quorum; the node keeps trying']
    const overruled = [...this.#file].flatMap(([key, file]) => {
      const value = this.#record(key)?.value ?? file
      return Object.keys(file).flatMap((field) => (file[field] === value[field] ? [] : `tenants.${key}.${field}`))
    })
    if (overruled.length === 0) return []
    const more = overruled.length > 1 ? ` and ${overruled.length - 1} more` : ''
    return [`${overruled[0]}${more}: the cluster keeps another value; see \`flockmq status\``]
  }

  stop(): void {
    this.#unwatch()
    this.#tenants.stop()
    this.#replicas.stop()
    this.#usage.stop()
  }

  #failure(): string | null {
    const { failure } = this.#tenants
    if (failure === null) return null
    return `tenants: this node's file is not stored for ${failure.count} of them. Where no value is stored, the node follows its file, unless that could delete data. ${failure.reason}`
  }

  #record(key: string): FileRecord | null {
    return fileRecord(this.#parts.local.state, TENANTS_KIND, key)
  }

  #load(key: string): void {
    const record = this.#record(key)
    const value = record?.value ?? (record === null || key === DEFAULT_TENANT ? null : this.#safest(key, record))
    this.#parts.settings.setStored(key, value && { ...toOverrides(value), files: Object.values(record!.files) })
  }

  /** Stands in for a tenant's first value while the file of a new node is not known. */
  #safest(key: string, record: FileRecord): Fields {
    const files = [...filesOf(this.#parts.local.state, record).values()]
    const value: Record<string, Field> = Object.assign({}, ...files)
    for (const field of Object.keys(value))
      for (const file of files) if (this.#deletes(key, field, file[field], value[field])) value[field] = file[field]
    return value
  }

  /** An omitted field inherits its value. What it inherits may change with the same edit, so both versions count. */
  #deletes(key: string, field: string, from: Field, to: Field): boolean {
    const name = settingOf(field)
    if (name === null || from === to) return from !== to
    const layers = this.#parts.settings.layers(null)
    const setForAll = toFields(layers['set-for-all'])
    const stored = (entry: string): Fields => this.#record(entry)?.value ?? {}
    const edited = (entry: string): Fields => this.#file.get(entry) ?? {}
    const effective = (value: Field, entryOf: typeof stored): unknown => {
      const inherited = key === DEFAULT_TENANT ? [] : [setForAll, entryOf(DEFAULT_TENANT)]
      return valueIn([{ ...entryOf(key), [field]: value }, ...inherited], field, layers.default!)
    }
    return [stored, edited].some((entryOf) => deletesData(name, effective(from, stored), effective(to, entryOf)))
  }

  #updateNodes(): void {
    const nodes = Object.fromEntries(
      ['mqtt', ...STATEFUL_ROLES].map((role) => [role, this.#parts.nodes.withRole(role)]),
    )
    if (JSON.stringify(nodes) === JSON.stringify(this.#nodes)) return
    this.#nodes = nodes
    this.#tenants.recheck()
    this.#replicas.recheck()
    this.#usage.recheck()
  }
}
