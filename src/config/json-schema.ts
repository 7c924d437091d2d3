import {
  entryOptions,
  type GroupOption,
  isSecret,
  type MapOption,
  type OptionSpec,
  type OptionTable,
  type OptionUnit,
} from '../base/options/option.ts'
import { INPUT_ROOT } from './schema.ts'

/**
 * The JSON Schema for a configuration value that contains a `${...}` reference. Any such string is accepted, because
 * the value's real type is known only once the reference is expanded.
 */
const REFERENCE = { type: 'string', pattern: '\\$\\{.+\\}' }
const BOOLEAN_WORDS = ['true', 'false', 'yes', 'no', 'on', 'off', '1', '0']

/** Returns the configuration schema as JSON Schema (draft 2020-12), for editors that complete and check YAML. */
export function jsonSchema(): object {
  return {
    $schema: 'https://json-schema.org/draft/2020-12/schema',
    title: 'FlockMQ configuration',
    ...ofGroup(INPUT_ROOT),
  }
}

function ofGroup(group: GroupOption): object {
  return { description: group.sentence, ...ofTable(group.options) }
}

function ofTable(table: OptionTable): object {
  const properties = Object.fromEntries(Object.entries(table).map(([name, spec]) => [name, ofOption(spec)]))
  return { type: ['object', 'null'], additionalProperties: false, properties }
}

function ofEntry(map: MapOption): object {
  if (map.variants === undefined) return ofTable(map.entries)
  const anyOf = Object.keys(map.variants).map((type) => ({
    allOf: [
      {
        type: 'object',
        required: ['type'],
        properties: { type: { anyOf: [{ const: type }, anyCase([type]), REFERENCE] } },
      },
      ofTable(entryOptions(map, type)),
    ],
  }))
  return { anyOf }
}

function ofOption(spec: OptionSpec): object {
  if (spec.type === 'group') return ofGroup(spec)
  if (spec.type === 'map') {
    return {
      description: spec.sentence,
      type: ['object', 'null'],
      default: spec.default,
      additionalProperties: ofEntry(spec),
    }
  }
  if (spec.type === 'records') {
    return { description: spec.sentence, type: ['array', 'null'], maxItems: spec.max, items: ofTable(spec.entries) }
  }
  const common = { description: spec.sentence, default: spec.type === 'secret' ? null : spec.default }
  switch (spec.type) {
    case 'boolean':
      return { ...common, anyOf: [{ type: ['boolean', 'null'] }, { enum: [0, 1] }, anyCase(BOOLEAN_WORDS), REFERENCE] }
    case 'choice':
      return { ...common, anyOf: [{ enum: [...spec.choices, null] }, anyCase(spec.choices), REFERENCE] }
    case 'integer': {
      const number = { type: ['integer', 'null'], minimum: spec.min, maximum: spec.max }
      const keywords = spec.keywords === undefined ? [] : [anyCase(spec.keywords)]
      const zero = spec.allowsZero ? [{ enum: [0] }] : []
      const text = { type: 'string', pattern: unitPattern(spec.unit) }
      return { ...common, anyOf: [number, ...zero, text, ...keywords, REFERENCE] }
    }
    case 'list':
      return {
        ...common,
        type: ['array', 'string', 'null'],
        items: spec.choices
          ? { anyOf: [{ enum: [...spec.choices] }, anyCase(spec.choices), REFERENCE] }
          : { type: 'string', minLength: 1 },
        ...(isSecret(spec) ? { writeOnly: true } : {}),
      }
    case 'mapping':
      return { ...common, type: ['object', 'string', 'null'], additionalProperties: { type: 'string', minLength: 1 } }
    case 'string':
      return {
        ...common,
        type: spec.combinable ? ['string', 'array', 'null'] : ['string', 'null'],
        ...(spec.combinable && {
          items: { anyOf: [{ enum: [...spec.keywords!] }, anyCase(spec.keywords!), REFERENCE] },
        }),
        ...(spec.pattern === undefined ? { minLength: 1 } : { pattern: `${spec.pattern}|${REFERENCE.pattern}` }),
      }
    case 'secret':
      return { ...common, type: ['string', 'null'], minLength: 1, writeOnly: true }
  }
}

/** Returns a pattern that matches the words in any letter case, because JSON Schema patterns have no flag for that. */
function anyCase(words: readonly (string | number)[]): object {
  const either = (letter: string) => `[${letter.toLowerCase()}${letter.toUpperCase()}]`
  return { type: 'string', pattern: `^(${words.map((word) => String(word).replaceAll(/[a-z]/gi, either)).join('|')})$` }
}

function unitPattern(unit: OptionUnit | undefined): string {
  const number = '\\d[\\d_]*(\\.\\d+)? ?'
  if (unit === undefined) return '^\\d+$'
  if (unit === 'percent') return `^${number}%?$`
  if (unit === 'seconds' || unit === 'ms') return `^(\\d+|(${number}([mM][sS]|sec|min|[smhdwSMHDW]) ?)+)$`
  return `^${number}([kKmMgGtT][iI]?)?${unit.startsWith('bytes') ? '[bB]?' : ''}${unit.endsWith('second') ? '(/s)?' : ''}$`
}
