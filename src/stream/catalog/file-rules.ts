import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import type { FileDefinition, FileRules } from '../../kv/catalog/configured.ts'
import type { Fields } from '../../kv/files/decide.ts'
import { digestField } from '../../kv/files/records.ts'
import type { StreamDefinition } from '../contract.ts'
import { type StreamOptions, streamDefinition } from '../definition.ts'
import { redefined, type StreamChanges } from './changes.ts'
import type { CatalogRecord } from './records.ts'

/** The `streams` section of a configuration, by name. */
export type ConfiguredOptions = Readonly<Record<string, StreamOptions>>

const RETENTIONS = ['retentionMs', 'retentionBytes'] as const
/** Longer filters are recorded as a digest, because the record has them once for each node. */
const FILTERS_LENGTH_MAX = 256

export type ConfiguredStream = StreamDefinition & FileDefinition

/** @param emptyLimits the configuration keys without a value, such as `streams.NAME.retentionMs` */
export function configuredStreams(
  configured: ConfiguredOptions,
  emptyLimits?: ReadonlySet<string>,
): ConfiguredStream[] {
  return Object.entries(configured).map(([name, options]) => {
    const definition = streamDefinition(name, options)
    const emptyFields = RETENTIONS.filter((field) => emptyLimits?.has(`streams.${name}.${field}`))
    return emptyFields.length === 0 ? definition : { ...definition, emptyFields }
  })
}

export function streamFileRules(changes: StreamChanges): FileRules<CatalogRecord, ConfiguredStream> {
  return {
    fieldsOf,
    recordOf({ emptyFields: _, ...definition }, stored, value) {
      if (stored === null) return changes.created(definition)
      const { filters } = fieldOf(stored.filters) === value.filters ? stored : definition
      return redefined(stored, { ...definition, ...value, filters })
    },
    checkCompatible: (definition, stored) => void redefined(stored, definition),
    missedFilters({ filters }, stored, value) {
      if (fieldOf(filters) !== value.filters) return []
      return filters.filter((filter) => stored?.state !== 'recording' || !stored.filters.includes(filter))
    },
    limits: RETENTIONS,
    noLimits: { retentionBytes: NO_SIZE_LIMIT },
    lowered: 'Stored retention corrected to the lower value of the configuration',
    withdrawn:
      'Stream was removed from the configuration but keeps recording: delete it and its messages with `flockmq streams delete`',
  }
}

export function fieldsOf({ filters, retentionMs, retentionBytes }: StreamDefinition): Fields {
  return { filters: fieldOf(filters), retentionMs, retentionBytes }
}

function fieldOf(filters: readonly string[]): string {
  const json = JSON.stringify(filters.toSorted())
  return json.length <= FILTERS_LENGTH_MAX ? json : digestField(json)
}
