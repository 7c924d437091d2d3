/** Describes the stored values for `flockmq status`: which one is in force, where it came from, and what waits. */

import { DEFAULT_TENANT, type TenantId } from '../../../domain/ids.ts'
import { GROUP_KIND } from '../../../groups/records.ts'
import { KEY_SPACE_RULES } from '../../../kv/balance/rules.ts'
import { textsOf } from '../../../kv/controller/rules.ts'
import type { Fields, FileRecord } from '../../../kv/files/decide.ts'
import {
  allRecords,
  fileRecord,
  filesVersion,
  heldRemovalText,
  shown,
  type ValueInForce,
  valuesInForce,
  valuesOfRecord,
} from '../../../kv/files/records.ts'
import type { MetaState } from '../../../kv/meta/index.ts'
import type { SettingsComparison, StoredValue } from '../../../rpc/generated/node.ts'
import { REPLICAS_KIND } from '../../../runtime/settings/cluster-settings.ts'
import { listed, shortened } from '../../../runtime/settings/compare.ts'
import { isListed, type StoredTenantIndex } from '../../../runtime/settings/stored-index.ts'
import { FOR_GROUPS, settingOf, TENANTS_KIND } from '../../../runtime/settings/tenant-fields.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import { USAGE_DAYS_DEFAULT, USAGE_KIND } from '../../../tenant/usage/usage-retention.ts'
import { agreedFields, countingFiles } from './agreed-values.ts'
import { FIRST_USER_KIND } from './first-user-file.ts'

/** Maximum values that are described. Further ones are only counted. */
const VALUES_MAX = 100
const SOLE_VALUES_MAX = 20

export interface InForceParts {
  state: MetaState
  settings: Pick<SettingsSource, 'layers' | 'resolve'>
  nameOf(node: string): string
}

interface Subject {
  key: string
  value: unknown
  /** What has replaced the value of the files, if anything. */
  override?: 'command' | 'plugin' | undefined
  /** What a command has set for the tenant `default`, whose entry in the files also serves all other tenants. */
  setForDefault?: unknown
  /** The command that applies the waiting change. */
  command?: string | undefined
}

/** By a definition's limit, the option of its `update` command. A connector's command takes a whole definition. */
const UPDATE_OPTIONS: Readonly<Record<string, (value: unknown) => string>> = {
  retentionMs: (value) => `--retention ${value}ms`,
  retentionBytes: (value) => `--max-size ${value}`,
  messagesMax: (value) => `--max-messages ${value}`,
  bytesMax: (value) => `--max-size ${value}`,
  dropPolicy: (value) => `--drop-policy ${value}`,
}

const cache = new WeakMap<MetaState, { version: string; values: ValueInForce[]; count: number }>()

/** Lists waiting changes first, and then the values on which files differ. */
export function storedValues(
  parts: InForceParts,
  tenants: StoredTenantIndex,
): Pick<SettingsComparison, 'stored' | 'storedCount'> {
  const { values, count } = firstValues(parts.state, tenants)
  return { storedCount: count, stored: values.map((each) => describe(each, parts)) }
}

/** Returns the values of the entry of `tenants` with this name, by setting. */
export function storedTenantValues(entry: string, parts: InForceParts): Map<string, StoredValue> {
  const values = valuesOfRecord(TENANTS_KIND, entry, fileRecord(parts.state, TENANTS_KIND, entry)).flatMap((each) =>
    asListed(each, parts.state),
  )
  return new Map(values.map((each) => [settingOf(each.field)!, describe(each, parts)]))
}

/** Returns a sentence for each value in force that only this node's file has. */
export function soleValues(node: string, parts: InForceParts): string[] {
  const { state } = parts
  const values = [...allRecords(state)].flatMap(({ kind, key, record }) => {
    if (kind === FIRST_USER_KIND) return []
    const files = countingFiles(state, kind, record)
    const isSole = (field: string): boolean =>
      files.has(node) && [...files].every(([each, file]) => agrees(kind, record, field, each, file) === (each === node))
    return valuesOfRecord(kind, key, record).flatMap((each) => (isSole(each.field) ? asListed(each, state) : []))
  })
  const sentences = values.slice(0, SOLE_VALUES_MAX).map((each) => {
    const { key, value, override } = subjectOf(each, parts)
    const stays = `${key} stays ${textOf(value) || 'as it is'}`
    if (override) return `${stays}, set by ${override === 'command' ? 'a command' : 'the plugin'}`
    if (each.waiting === null) return stays
    return `${stays}, until the waiting change${toText(each.waiting.value)} applies, which this removal may allow`
  })
  const more = values.length - sentences.length
  return more === 0 ? sentences : [...sentences, `${more} more values stay`]
}

/** Returns a sentence for each value that `flockmq config apply` would change. */
export function agreedChanges(parts: InForceParts): string[] {
  const { state } = parts
  const values = [...allRecords(state)].flatMap(({ kind, key, record }) => {
    const fields = agreedFields(state, kind, record)
    return valuesOfRecord(kind, key, record).flatMap((each) =>
      fields.includes(each.field) ? asListed(each, state) : [],
    )
  })
  const sentences = values.slice(0, VALUES_MAX).map((each) => {
    const { key, value, override } = subjectOf(each, parts)
    const files = allFilesText(fileRecord(state, each.kind, each.key)!, each.field)
    if (override) return `${key} stays ${textOf(value)}, set by ${override === 'command' ? 'a command' : 'the plugin'}`
    return `${key} is ${textOf(value) || 'stored'}, and all files ${files}`
  })
  const more = values.length - sentences.length
  return more === 0 ? sentences : [...sentences, `and ${more} more values`]
}

function allFilesText({ files }: FileRecord, field: string): string {
  const wanted = Object.values(files)[0]?.[field]
  return wanted === undefined ? 'omit it' : `have ${textOf(shown(wanted)) || 'another value'}`
}

function firstValues(state: MetaState, tenants: StoredTenantIndex): { values: ValueInForce[]; count: number } {
  const [cached, version] = [cache.get(state), filesVersion(state)]
  if (cached?.version === version) return cached
  const rank = ({ waiting, differing, kind }: ValueInForce): number =>
    waiting ? 0 : differing.length > 0 ? 1 : kind === REPLICAS_KIND ? 2 : kind === TENANTS_KIND ? 3 : 4
  const values = valuesInForce(state, { [TENANTS_KIND]: tenants.first(VALUES_MAX) })
    .flatMap((each) => asListed(each, state))
    .sort((a, b) => rank(a) - rank(b))
  const count = tenants.count + values.filter(({ kind }) => kind !== TENANTS_KIND).length
  const first = { version, values: values.slice(0, VALUES_MAX), count }
  cache.set(state, first)
  return first
}

/** A file without the subject differs too, if it counts. */
function asListed(stored: ValueInForce, state: MetaState): ValueInForce[] {
  const { kind, key, field } = stored
  if (kind === FIRST_USER_KIND) return ofFirstUser(stored, state)
  const record = fileRecord(state, kind, key)!
  const value = record.value!
  if (kind === TENANTS_KIND && !isListed(field, value)) return []
  const files = [...countingFiles(state, kind, record)]
  return [
    { ...stored, differing: files.flatMap(([node, file]) => (agrees(kind, record, field, node, file) ? [] : node)) },
  ]
}

/** Whether a file asks for the value in force. A group stores the inherited value of an option that a file has removed. */
function agrees(kind: string, record: FileRecord, field: string, node: string, file: Fields): boolean {
  const { value, origins, files, waiting } = record
  if (kind !== GROUP_KIND.section || file[field] !== undefined) return file[field] === value![field]
  const omits = (each = ''): boolean => each in files && files[each]![field] === undefined && !waiting[each]?.[field]
  return !waiting[node]?.[field] && (value![field] === undefined || omits(origins[field]))
}

/** Whether a group's limit has left a file, and waits for no node but for its queue. */
function isHeld({ kind, field }: ValueInForce, { files, waiting }: FileRecord): boolean {
  if (kind !== GROUP_KIND.section || !(field in UPDATE_OPTIONS)) return false
  return Object.keys(waiting).some((node) => waiting[node]![field]?.length === 0 && files[node]?.[field] === undefined)
}

/** A command may have changed the user since, so it is listed only while the files that have it differ. */
function ofFirstUser(stored: ValueInForce, state: MetaState): ValueInForce[] {
  const { files } = fileRecord(state, FIRST_USER_KIND, stored.key)!
  const differing = stored.differing.filter((node) => stored.field in files[node]!)
  return differing.length === 0 ? [] : [{ ...stored, differing }]
}

function describe(stored: ValueInForce, parts: InForceParts): StoredValue {
  const { key, value, override, setForDefault, command } = subjectOf(stored, parts)
  const record = fileRecord(parts.state, stored.kind, stored.key)!
  const names = (nodes: readonly string[]): string[] => nodes.map((node) => parts.nameOf(node)).sort()
  const source = override ?? (stored.value === null && value !== null ? 'default' : 'file')
  const origin = source === 'file' && stored.origin !== null ? parts.nameOf(stored.origin) : ''
  const differing = names(stored.differing)
  const waitsFor = override ? [] : names(stored.waiting?.nodes ?? [])
  const text = textOf(value)
  const file = origin === '' ? 'from the stored definition' : `from the file of ${origin}`
  const from = { file, default: 'by default', command: 'set by a command', plugin: 'set by the plugin' }[source]
  let message = text === '' ? `${key} is ${from}` : `${key} is ${text}, ${from}`
  if (setForDefault !== undefined && !override)
    message += `, but a command has set it to ${textOf(setForDefault)} for the tenant "default"`
  if (isHeld(stored, record)) message = heldRemovalText(key)
  else if (waitsFor.length > 0) {
    message += `. A change${toText(stored.waiting!.value)} waits for ${listed(waitsFor, ', ')}`
    message += `: make the same edit there and ${[REPLICAS_KIND, USAGE_KIND].includes(stored.kind) ? 'restart' : 'reload'}`
    message += command ? `, or run \`flockmq ${command}\`` : ', or decommission a node that is gone'
  } else if (!override && agreedFields(parts.state, stored.kind, record).includes(stored.field)) {
    message += `. All files ${allFilesText(record, stored.field)}`
    message += ': copy the value in force into them, or apply them with `flockmq config apply`'
  } else if (differing.length > 0 && !override) {
    message += `. The file differs on ${listed(differing, ', ')}: configure the same value on every node`
  }
  return { key, value: text, source, origin, differing, waitsFor, message }
}

function textOf(value: unknown): string {
  return value === null ? '' : shortened(typeof value === 'object' ? JSON.stringify(value) : String(value))
}

function toText(wanted: unknown): string {
  return wanted === null ? '' : ` to ${textOf(wanted)}`
}

function subjectOf({ kind, key, field, value, waiting }: ValueInForce, { state, settings }: InForceParts): Subject {
  if (kind === REPLICAS_KIND) {
    const [rule, rules] = [`services.${key}.voters`, new Map(textsOf(state))]
    const set = Number(rules.get(rule) ?? rules.get('voters') ?? 0)
    return {
      key: `${key}.replicas`,
      value: set || (value ?? KEY_SPACE_RULES.voters),
      override: set ? 'command' : undefined,
      command: `balancers set ${rule} ${waiting?.value ?? KEY_SPACE_RULES.voters}`,
    }
  }
  if (kind === USAGE_KIND) return { key: `${key}.${field}`, value: value ?? USAGE_DAYS_DEFAULT }
  if (kind === FIRST_USER_KIND) return { key: `${key}.${field}`, value }
  if (kind !== TENANTS_KIND) {
    const [tenant, name] = key.split('/')
    // A tenant's rules are stored as one value.
    if (field === kind) return { key: `the list of ${kind} of tenant "${tenant}"`, value }
    const option = waiting?.value == null ? undefined : UPDATE_OPTIONS[field]?.(waiting.value)
    const change = kind === 'connectors' ? 'DEFINITION_FILE' : option
    const command = `${kind} update ${name} ${change}${tenant === DEFAULT_TENANT ? '' : ` --tenant ${tenant}`}`
    return { key: `${kind}.${name}.${field}`, value, command: change && command }
  }
  const [name, tenant] = [settingOf(field)!, key === DEFAULT_TENANT ? null : (key as TenantId)]
  const layers = settings.layers(tenant)
  const set = { ...(tenant === null ? layers['set-for-all'] : layers.set) }
  const isSet = name in set || field.replace(FOR_GROUPS, '') in set
  const inherited = tenant === null ? layers.default! : settings.resolve(null, settings.layers(null))
  const wanted = waiting?.value ?? inherited[name]
  const argument = Array.isArray(inherited[name]) ? 'LIST' : wanted
  return {
    key: `tenants.${key}.${name}`,
    value: settings.resolve(tenant, layers)[name],
    override: layers.plugin?.[name] !== undefined ? 'plugin' : isSet ? 'command' : undefined,
    setForDefault: tenant === null ? settings.layers(DEFAULT_TENANT).set?.[name] : undefined,
    command: `settings set ${tenant ?? '--all-tenants'} ${name}=${argument}`,
  }
}
