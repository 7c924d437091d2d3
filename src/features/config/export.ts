/** Turns the definitions that the cluster stores into a configuration file. Other settings belong to a node, and are left out. */

import { isDeepStrictEqual } from 'node:util'
import { DEFAULT_ROLE, decodeRole, type Role } from '../../auth/builtin/records.ts'
import { formatRuleLines } from '../../auth/builtin/rule-lines.ts'
import { BrokerError } from '../../base/errors.ts'
import { yaml } from '../../base/io/libraries.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { entryOptions, isSecret, type OptionSpec, type OptionTable } from '../../base/options/option.ts'
import { formatInteger } from '../../base/options/option-value.ts'
import { SCHEMA } from '../../config/schema.ts'
import { CONNECTOR_KIND } from '../../connectors/manager/records.ts'
import { maskConnectorUrls } from '../../connectors/masks.ts'
import { DEFAULT_TENANT, type TenantId } from '../../domain/ids.ts'
import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import { GROUP_KIND } from '../../groups/records.ts'
import type { CatalogEntry, CatalogKind } from '../../kv/catalog/kind.ts'
import type { MetaState } from '../../kv/meta/index.ts'
import { RECORD_LIMITS, type RecordPosition, type RecordReader } from '../../kv/records/index.ts'
import { tenantsWithSettings } from '../../runtime/settings/tenant-fields.ts'
import { STREAM_KIND } from '../../stream/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { CONFIGURED_SECTION, RULES_SECTION, readableRules, tenantOf } from '../rules/records.ts'
import type { ExportedConfig } from './routes.ts'

/** Maximum definitions of all kinds in one export, which is formatted in one step. */
const DEFINITIONS_MAX = 10_000

type Values = Record<string, unknown>

export interface ExportSources {
  state: MetaState
  records: Pick<RecordReader, 'scan'>
  settings: Pick<SettingsSource, 'layers'>
}

/** @param tenant the only tenant to export, if any */
export function exportConfig(sources: ExportSources, tenant: string | undefined): ExportedConfig {
  return new ConfigExport(sources, tenant).result()
}

class ConfigExport {
  readonly #sources: ExportSources
  readonly #tenant: string | undefined
  readonly #variables = new Set<string>()
  readonly #warnings: string[] = []
  #count = 0

  constructor(sources: ExportSources, tenant: string | undefined) {
    this.#sources = sources
    this.#tenant = tenant
  }

  result(): ExportedConfig {
    const sections = {
      tenants: this.#tenants(),
      roles: this.#roles(),
      rules: this.#rules(),
      streams: this.#catalog('streams', STREAM_KIND, (stream) => ({
        ...stream,
        retentionBytes: stream.retentionBytes === NO_SIZE_LIMIT ? null : stream.retentionBytes,
      })),
      groups: this.#catalog('groups', GROUP_KIND, (group) => ({ ...group })),
      connectors: this.#catalog('connectors', CONNECTOR_KIND, ({ name, paused, definition }) => {
        if (paused) this.#warnings.push(`The connector "${name}" is paused, but one that the file creates runs`)
        return { ...definition }
      }),
    }
    const variables = [...this.#variables]
    const header = ['# The definitions of a FlockMQ cluster, from `flockmq config export`.']
    if (variables.length > 0)
      header.push('# Secrets come from these environment variables:', ...variables.map((name) => `#   ${name}`))
    const content = Object.fromEntries(Object.entries(sections).filter(([, section]) => !isEmpty(section)))
    const options = { lineWidth: 0, singleQuote: true, aliasDuplicateObjects: false }
    const text = isEmpty(content) ? '' : yaml().stringify(content, options)
    return { yaml: `${header.join('\n')}\n${text}`, variables, warnings: this.#warnings }
  }

  #tenants(): Values {
    const { state, settings } = this.#sources
    const names = tenantsWithSettings(state)
      .filter((name) => name !== DEFAULT_TENANT && this.#selects(name))
      .sort()
    const entries = [DEFAULT_TENANT, ...names].map((name): [string, Values] => {
      const { configured, set = {}, ...common } = settings.layers(name as TenantId)
      const own = { ...configured, ...set }
      if (name !== DEFAULT_TENANT) return [name, own]
      const forAll = { ...common['configured-for-all'], ...common['set-for-all'] }
      if ((this.#tenant ?? DEFAULT_TENANT) !== DEFAULT_TENANT) return [name, forAll]
      if (!isEmpty(own))
        this.#warnings.push(
          `In a file, these settings of the tenant "default" apply to all tenants: ${Object.keys(own).join(', ')}`,
        )
      return [name, { ...forAll, ...own }]
    })
    const written = entries.map(
      ([name, values]) => [name, this.#table(SCHEMA.tenants.entries, values, ['tenants', name], true)] as const,
    )
    return Object.fromEntries(written.filter(([, values]) => !isEmpty(values)))
  }

  #roles(): Values[] {
    const roles: Values[] = []
    let after: RecordPosition | null = null
    do {
      const page = this.#sources.records.scan({
        table: 'roles',
        tenant: this.#tenant,
        after,
        limit: RECORD_LIMITS.pageMax,
      })
      for (const role of page.records.map(decodeRole)) {
        const isImplied = role.name === DEFAULT_ROLE && role.rules.length === 0 && role.limits === undefined
        if (isImplied || !this.#selects(role.tenant)) continue
        for (const loss of lossesOf(role))
          this.#warnings.push(`The user role "${role.name}" of tenant "${role.tenant}" ${loss}`)
        roles.push(this.#table(SCHEMA.roles.entries, { ...role, rules: formatRuleLines(role.rules) }, ['roles']))
      }
      after = page.next
    } while (after !== null)
    return roles
  }

  /** A tenant's rules from the files run before those from the API. */
  #rules(): unknown[] {
    const lists = [CONFIGURED_SECTION, RULES_SECTION].flatMap((section) => [
      ...this.#sources.state.settingsFrom(section, ''),
    ])
    return lists
      .toSorted((a, b) => Number(a.name > b.name) - Number(a.name < b.name))
      .flatMap(({ name, value }) => {
        const tenant = tenantOf(name)
        const rules =
          (this.#tenant ?? tenant) === tenant ? readableRules(value).filter(() => this.#selects(tenant)) : []
        return rules.map((rule) => escaped(tenant === DEFAULT_TENANT ? rule : { ...rule, tenant }))
      })
  }

  #catalog<Entry extends CatalogEntry>(
    section: 'streams' | 'groups' | 'connectors',
    { noun, section: stored, decode }: CatalogKind<Entry>,
    optionsOf: (record: Entry) => Values,
  ): Values {
    const tenants = new Map<string, string>()
    const entries: [string, Values][] = []
    for (const { name: key, value } of this.#sources.state.settingsFrom(stored, '')) {
      if (!this.#selects(tenantOf(key))) continue
      const record = decode(value)
      if (record === null)
        throw new BrokerError('CONFLICT', `Cannot export the ${noun} "${key}": this version cannot read it`)
      const { name, tenant } = record
      if (tenants.has(name)) {
        throw new BrokerError(
          'CONFLICT',
          `Cannot export: the tenants "${tenants.get(name)}" and "${tenant}" each have a ${noun} "${name}", and a file can define only one; export one tenant, with --tenant`,
        )
      }
      tenants.set(name, tenant)
      const options = optionsOf(record)
      entries.push([name, this.#table(entryOptions(SCHEMA[section], options.type), options, [section, name])])
    }
    return Object.fromEntries(entries)
  }

  /** Whether a definition of this tenant is exported. Counts it if so. */
  #selects(tenant: string): boolean {
    if ((this.#tenant ?? tenant) !== tenant) return false
    if (++this.#count <= DEFINITIONS_MAX) return true
    throw new BrokerError(
      'QUOTA_EXCEEDED',
      `Cannot export more than ${DEFINITIONS_MAX} definitions: export one tenant, with --tenant`,
    )
  }

  /** @param isSparse true if a value that equals its default still overrides another */
  #table(table: OptionTable, values: Values, path: readonly string[], isSparse = false): Values {
    const entries = Object.entries(table).flatMap(([name, spec]) => {
      const value = values[name] ?? null
      if (value === null || (!isSparse && 'default' in spec && isDeepStrictEqual(value, spec.default))) return []
      const written = this.#option(spec, value, [...path, name])
      return (spec.type === 'group' || spec.type === 'records') && isEmpty(written as object) ? [] : [[name, written]]
    })
    return Object.fromEntries(entries)
  }

  #option(spec: OptionSpec, value: unknown, path: readonly string[]): unknown {
    if (spec.type === 'group') return this.#table(spec.options, value as Values, path)
    if (Array.isArray(value)) {
      return value.map((item, index) =>
        spec.type === 'records'
          ? this.#table(spec.entries, item, [...path, `${index}`])
          : this.#option(spec, item, [...path, `${index}`]),
      )
    }
    if (spec.type === 'integer' && typeof value === 'number') {
      const text = formatInteger(spec, value)
      return text === String(value) ? value : text
    }
    // Only a connector's URL can hold a secret. Other text that looks like one, such as a topic, stays.
    const isConnectorOption = path[0] === 'connectors' && path.length === 3
    const hasSecret = isSecret(spec) || (isConnectorOption && maskConnectorUrls(value) !== value)
    return hasSecret ? this.#reference(path) : escaped(value)
  }

  #reference(path: readonly string[]): string {
    let name = path
      .join('_')
      .replaceAll(/([a-z])([A-Z])/g, '$1_$2')
      .replaceAll(/\W/g, '_')
      .toUpperCase()
    while (this.#variables.has(name)) name += '_'
    this.#variables.add(name)
    return `\${${name}}`
  }
}

/** Returns what a file cannot say about a role. */
function lossesOf({ rules, initial, cappedLimits }: Role): string[] {
  const hasPadding = rules.some(({ topics }) => topics.some((topic) => topic !== topic.trim()))
  return [
    ...(initial ? ['has full access, but the ACL entry `allow both #` lacks the topics that begin with $'] : []),
    ...(cappedLimits ? ["has limits that its tenant's settings cap, but those of a file may exceed them"] : []),
    ...(hasPadding ? ['has a filter with white space at one end, which a file may drop'] : []),
  ]
}

/** Escapes `${`, so that the loader does not read it as a reference. */
function escaped(value: unknown): unknown {
  if (typeof value === 'string') return value.replaceAll('${', () => '$${')
  return isMapping(value)
    ? Object.fromEntries(Object.entries(value).map(([name, item]) => [name, escaped(item)]))
    : value
}

function isEmpty(section: object): boolean {
  return Object.keys(section).length === 0
}
