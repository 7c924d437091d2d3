/**
 * How declared groups are stored in the cluster metadata.
 *
 *     groups           <tenant>/<name>   a {@link GroupRecord} as JSON
 *     groups-deleted   <id>              the same for a deleted group whose queue and route may still exist
 *     groups-retired   <tenant>/<name>   the filter of a deleted group that a configuration file once defined
 */
import type { CatalogEntry, CatalogKind } from '../kv/catalog/kind.ts'
import type { DeclaredGroup, GroupDefinition } from './contract.ts'
import { GROUP_OPTIONS, parseGroupDefinition } from './definition.ts'

export const RETIRED_SECTION = 'groups-retired'

export interface GroupRecord extends DeclaredGroup, Pick<CatalogEntry, 'areLimitsChosen'> {
  /** Whether a configuration file has ever defined the group. */
  wasConfigured: boolean
}

export const FORMER_DEFAULTS = { messagesMax: 1_000_000, bytesMax: 1024 ** 3, dropPolicy: 'oldest' } as const

export const GROUP_KIND: CatalogKind<GroupRecord> = {
  noun: 'group',
  section: 'groups',
  tombstones: 'groups-deleted',
  limit: 'declaredGroupsMax',
  formerDefaults: FORMER_DEFAULTS,
  encode(record) {
    const { name, id, version, createdMs, state, declaredBy, wasConfigured } = record
    const fields = { name, id, version, createdMs, state, declaredBy, wasConfigured, ...optionsOf(record) }
    // Defaults are left out, as in the records of 0.5.0, which has neither option.
    const options = {
      requireAcks: record.requireAcks || undefined,
      deadLetterPause: record.deadLetterPause && undefined,
    }
    return Buffer.from(JSON.stringify({ ...fields, ...options, areLimitsChosen: record.areLimitsChosen }))
  },
  decode(value) {
    try {
      const record: GroupRecord = {
        requireAcks: false,
        deadLetterPause: true,
        ...JSON.parse(new TextDecoder().decode(value)),
      }
      if (!isComplete(record)) return null
      return { ...record, ...parseGroupDefinition(record.tenant, record.name, optionsOf(record), record) }
    } catch {
      return null
    }
  },
}

/** Returns only the fields of `GROUP_OPTIONS`, in its order. */
export function optionsOf(definition: GroupDefinition): Record<string, unknown> {
  return Object.fromEntries(Object.keys(GROUP_OPTIONS).map((key) => [key, definition[key as keyof GroupDefinition]]))
}

function isComplete(record: GroupRecord): boolean {
  const { name, id, version, createdMs, state, declaredBy } = record
  return (
    Array.isArray(declaredBy) &&
    [name, id, ...declaredBy].every((text) => typeof text === 'string') &&
    [version, createdMs].every(Number.isSafeInteger) &&
    (state === 'starting' || state === 'collecting') &&
    Object.values(optionsOf(record)).every((value) => value !== undefined && value !== null)
  )
}
