import type { FileRules } from '../../kv/catalog/configured.ts'
import type { StreamDefinition } from '../contract.ts'
import { type StreamOptions, streamDefinition } from '../definition.ts'
import { redefined, type StreamChanges } from './changes.ts'
import type { CatalogRecord } from './records.ts'

/** The `streams` section of a configuration, by name. */
export type ConfiguredOptions = Readonly<Record<string, StreamOptions>>

/** The configuration keys, such as `streams.NAME.retentionMs`, whose value is empty or was guessed. */
export type AmbiguousKeys = Pick<ReadonlySet<string>, 'has'>

const RETENTIONS = ['retentionMs', 'retentionBytes'] as const

export interface ConfiguredStream extends StreamDefinition {
  /** The retentions that are empty or guessed. They never shorten a stored retention. */
  guesses?: (typeof RETENTIONS)[number][]
}

export function configuredStreams(configured: ConfiguredOptions, ambiguous?: AmbiguousKeys): ConfiguredStream[] {
  return Object.entries(configured).map(([name, options]) => {
    const definition = streamDefinition(name, options)
    const guesses = RETENTIONS.filter((field) => ambiguous?.has(`streams.${name}.${field}`))
    return guesses.length === 0 ? definition : { ...definition, guesses }
  })
}

export function streamFileRules(changes: StreamChanges): FileRules<CatalogRecord, ConfiguredStream> {
  return {
    recordOf({ guesses = [], ...definition }, stored, agreed) {
      if (stored === null) return changes.created(definition)
      for (const field of guesses) definition[field] = Math.max(definition[field], stored[field])
      for (const field of RETENTIONS) definition[field] = agreed(field, definition[field])
      return redefined(stored, definition)
    },
    checkCompatible: (definition, stored) => void redefined(stored, definition),
    missedFilters: ({ filters }, stored) =>
      filters.filter((filter) => stored?.state !== 'recording' || !stored.filters.includes(filter)),
    retentions: RETENTIONS,
    withdrawn:
      'Stream was removed from the configuration but keeps recording: delete it and its messages with `flockmq streams delete`',
  }
}
