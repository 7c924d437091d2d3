import { BrokerError } from '../base/errors.ts'
import { gateClosed } from '../cluster/feature-gates.ts'
import type { TenantId } from '../domain/ids.ts'
import type { FileRules } from '../kv/catalog/configured.ts'
import { keyOf, type Named } from '../kv/catalog/kind.ts'
import type { MetaSettings } from '../kv/controller/meta-settings.ts'
import type { Fields } from '../kv/files/decide.ts'
import { isKeptClosed } from '../kv/meta/index.ts'
import { checkSameFilter, type GroupChanges, gatesOfSettings } from './changes.ts'
import { GROUP_OPTIONS, type GroupOptions } from './definition.ts'
import { type GroupRecord, RETIRED_SECTION } from './records.ts'

const FIELDS = Object.keys(GROUP_OPTIONS).filter(
  (key) => key !== 'tenant' && key !== 'filter',
) as (keyof GroupOptions)[]

export interface ConfiguredGroup extends Named {
  options: GroupOptions
}

export function configuredGroups(groups: Readonly<Record<string, GroupOptions>>): ConfiguredGroup[] {
  return Object.entries(groups).map(([name, options]) => ({ tenant: options.tenant as TenantId, name, options }))
}

export function groupFileRules(changes: GroupChanges, meta: MetaSettings): FileRules<GroupRecord, ConfiguredGroup> {
  const inherited = (group: Named) => ({ ...changes.inheritedBy(group), deadLetterPause: true })
  return {
    fieldsOf,
    inherited,
    async recordOf(group, stored, value) {
      if (stored === null) await checkNotRetired(meta, group)
      const input = { ...group.options, ...inherited(group), ...value }
      const record = await changes.recordOf(group, input, stored)
      return record.wasConfigured ? record : { ...record, wasConfigured: true }
    },
    async heldRemovals(group, stored, value) {
      const next = { ...stored, ...inherited(group), ...value }
      const causes = (await changes.excessOf(next, stored)).flatMap(({ key }) => [key, 'dropPolicy'] as const)
      return causes.filter((field) => value[field] === undefined && next[field] !== stored[field])
    },
    closedGate(group, value) {
      const needs = gatesOfSettings({ ...inherited(group), ...value })
      const closed = needs.find(({ gate }) => isKeptClosed(meta.state, gate))
      return closed && gateClosed(closed.gate, closed.problem).message
    },
    checkCompatible: ({ options }, stored) => checkSameFilter(options, stored),
    missedFilters: ({ options }, stored) => (stored?.state === 'collecting' ? [] : [options.filter]),
    limits: ['messagesMax', 'bytesMax', 'dropPolicy'],
    lowered: 'Stored retention corrected to the lower value of the configuration',
    withdrawn:
      'Group was removed from the configuration but keeps collecting: delete it and its messages with `flockmq groups delete`',
  }
}

export function fieldsOf(source: GroupRecord | ConfiguredGroup): Fields {
  const options = 'options' in source ? source.options : source
  const fields = Object.fromEntries(FIELDS.map((field) => [field, options[field] ?? undefined]))
  // As in the stored record, the default is omitted. A node of 0.6.0 would keep removing it from the record of the files.
  return { ...fields, deadLetterPause: options.deadLetterPause === false ? false : undefined }
}

/** Keeps outdated configuration files from creating a group again. Without workers, it could fill up and refuse publishers. */
export async function retire(meta: MetaSettings, record: GroupRecord): Promise<void> {
  const value = Buffer.from(record.filter)
  await meta.write('group', [{ section: RETIRED_SECTION, name: keyOf(record), value, expected: null }])
}

async function checkNotRetired(meta: MetaSettings, group: ConfiguredGroup): Promise<void> {
  const retired = await meta.read(RETIRED_SECTION, keyOf(group))
  if (retired === null || !Buffer.from(group.options.filter).equals(retired.value)) return
  throw new BrokerError(
    'CONFLICT',
    `Group "${group.name}" was deleted: remove it from the configuration file, or create it again with \`flockmq groups create\``,
  )
}
