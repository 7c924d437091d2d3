/** Parses, validates and masks connector definitions. The options of each type are in `<type>/definition.ts`. */

import { unescape as unescapeUrl } from 'node:querystring'
import { BrokerError } from '../base/errors.ts'
import { withoutValue } from '../base/io/yaml-document.ts'
import { isMapping } from '../base/options/mapping.ts'
import {
  entryOptions,
  isSecret,
  type MapOption,
  type OptionSpec,
  type OptionTable,
  type ScalarOption,
} from '../base/options/option.ts'
import { describeAllowed, findChoice, parseOption } from '../base/options/option-value.ts'
import { MASK } from '../base/text/redaction.ts'
import { isTenantName } from '../domain/ids.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'
import type { ConnectorDefinition } from './contract.ts'
import { CLIENT_EVENT_TYPES, clientEventTypes } from './event-types.ts'
import { CONNECTOR_TYPES, KIND_LABELS, KINDS, kindOf } from './kinds.ts'
import { maskConnectorUrls, maskHeader, secretPathOf, unmaskHeaders, unmaskUrls } from './masks.ts'
import { COMMON_OPTIONS, type DefinitionProblem } from './options.ts'

/** Maximum connectors in a cluster. */
export const CONNECTORS_MAX = 256
/**
 * Maximum size in bytes of a connector definition as JSON. The definition and the connector's state must fit together
 * into one 64 KiB value of the cluster metadata.
 */
const DEFINITION_BYTES_MAX = 48 * 1024
/** Maximum number of validation problems listed in one error message. */
const PROBLEMS_MAX = 20

/** Minimum length of a secret that is masked in error messages. A shorter one would also match ordinary text. */
const SECRET_LENGTH_MIN = 4

export const NAME_RULE = '1 to 64 letters, digits, _ and -'

/** The `connectors` section of the configuration. */
export const CONNECTORS_OPTION = {
  type: 'map',
  entryName: 'connector',
  sentence: `Links to external systems (${KIND_LABELS}), each with a name of your choice. They are stored in the cluster at start-up.`,
  default: {},
  entries: {
    type: {
      type: 'choice',
      default: null,
      required: true,
      choices: CONNECTOR_TYPES,
      sentence: 'Kind of external system that the connector connects to. It cannot be changed later.',
    },
    ...COMMON_OPTIONS,
  },
  variants: Object.fromEntries(CONNECTOR_TYPES.map((type) => [type, KINDS[type].options])) as {
    [Type in keyof typeof KINDS]: (typeof KINDS)[Type]['options']
  },
} as const satisfies MapOption

type Values = Record<string, unknown>

export function isConnectorName(name: string): boolean {
  return /^[\w-]{1,64}$/.test(name)
}

/**
 * Validates a connector definition and fills in its defaults. Throws INVALID_ARGUMENT with the key and cause of each
 * problem.
 * @param previous the definition that is being replaced. A secret that is omitted or masked in `input` is taken from
 * it.
 */
export function parseDefinition(input: unknown, previous?: ConnectorDefinition): ConnectorDefinition {
  const problems: DefinitionProblem[] = []
  const definition = readDefinition(input, previous, problems)
  if (problems.length === 0) problems.push(...checkDefinition(definition))
  if (problems.length > 0) throw invalidDefinition(problems)
  return definition
}

/**
 * Reads a connector's stored definition, and fills in defaults for options that were added since it was stored. The
 * combination of options is not validated again, so that a stricter release does not disable an existing connector.
 * Returns null if this release cannot read the definition.
 */
export function restoreDefinition(stored: unknown): ConnectorDefinition | null {
  const problems: DefinitionProblem[] = []
  const definition = readDefinition(stored, stored, problems)
  return problems.length === 0 ? definition : null
}

export function invalidDefinition(problems: readonly DefinitionProblem[]): BrokerError {
  const lines = problems.slice(0, PROBLEMS_MAX).map(({ key, problem }) => (key === '' ? problem : `${key}: ${problem}`))
  return new BrokerError('INVALID_ARGUMENT', `Invalid connector definition: ${lines.join('\n')}`)
}

/** Checks the required options and the rules between options. Each option on its own must already be valid. */
export function checkDefinition(definition: ConnectorDefinition): DefinitionProblem[] {
  const missing = findMissing(optionsOf(definition.type), definition, '')
  if (missing.length > 0) return missing
  const problems: DefinitionProblem[] = []
  const { type, tenant, retry, out, events, tls } = definition
  if (!isTenantName(tenant)) problems.push({ key: 'tenant', problem: 'must be 1 to 64 letters, digits and _ . : @ -' })
  if (retry.delayMsMax < retry.delayMsMin) {
    problems.push({ key: 'retry.delayMsMax', problem: `must be at least retry.delayMsMin (${retry.delayMsMin} ms)` })
  }
  for (const [index, { filter }] of out.entries()) {
    const key = `out.${index}.filter`
    if (isShared(filter))
      problems.push({ key, problem: 'must not be a shared subscription; use partitions to spread the load' })
    else if (!isValidTopicFilter(filter)) {
      problems.push({
        key,
        problem: 'is not a valid topic filter: + and # must fill a whole level, and # must be last',
      })
    }
  }
  for (const [index, pattern] of events?.types.entries() ?? []) {
    if (clientEventTypes([pattern]).length > 0) continue
    const problem = `must be client.* or one of ${CLIENT_EVENT_TYPES.join(', ')}`
    problems.push({ key: `events.types.${index}`, problem })
  }
  if ((tls.cert === null) !== (tls.key === null))
    problems.push({ key: 'tls.key', problem: 'must be set together with tls.cert' })
  const bytes = Buffer.byteLength(JSON.stringify(definition))
  if (bytes > DEFINITION_BYTES_MAX) {
    problems.push({
      key: 'out',
      problem: `the definition has ${bytes} bytes, more than ${DEFINITION_BYTES_MAX}; split its mappings over several connectors`,
    })
  }
  const reported = new Set(problems.map(({ key }) => key))
  const ofKind = kindOf(type).check(definition)
  return [...problems, ...ofKind.filter(({ key }) => !reported.has(key))]
}

/** Returns a copy of a connector definition in which secrets and URL credentials are masked. */
export function redactDefinition(definition: ConnectorDefinition): Values {
  const entries = Object.entries(redactTable(optionsOf(definition.type), definition))
  // Only top-level options hold addresses. A topic that looks like a URL stays as it is.
  return Object.fromEntries(entries.map(([name, value]) => [name, maskConnectorUrls(value)]))
}

/**
 * Masks a connector's secrets wherever they occur in `text`. For example, an error message from the remote system may
 * repeat a password.
 */
export function maskSecrets(definition: ConnectorDefinition, text: string): string {
  const { urlHasNoToken = false } = kindOf(definition.type)
  const secrets = secretsOf(optionsOf(definition.type), definition, urlHasNoToken).filter(
    ({ length }) => length >= SECRET_LENGTH_MIN,
  )
  return secrets.sort((a, b) => b.length - a.length).reduce((masked, secret) => masked.replaceAll(secret, MASK), text)
}

function secretsOf(table: OptionTable, values: Values, urlHasNoToken: boolean): string[] {
  return Object.entries(table).flatMap(([name, spec]) => {
    if (spec.type === 'group') return secretsOf(spec.options, values[name] as Values, urlHasNoToken)
    if (spec.type === 'records')
      return (values[name] as Values[]).flatMap((entry) => secretsOf(spec.entries, entry, urlHasNoToken))
    const texts = [values[name]].flat().filter((item) => typeof item === 'string')
    // Also treat the last word of a secret as a secret. For `Authorization: Bearer abc`, an error message may repeat
    // only `abc`.
    if (isSecret(spec)) return texts.flatMap((text) => [text, text.split(/[\s:]/).at(-1)!])
    const urls = texts.filter((text) => text.includes('://') && URL.canParse(text)).map((text) => new URL(text))
    if (urlHasNoToken) return urls.flatMap(({ password }) => [password, unescapeUrl(password)])
    const encoded = urls.flatMap(({ username, password, search }) => [
      password || username,
      ...search
        .slice(1)
        .split('&')
        .map((parameter) => parameter.replace(/^[^=]*=(?=[^=])/, '')),
    ])
    const decoded = [
      ...encoded.map((text) => unescapeUrl(text)),
      ...urls.flatMap((url) => [...url.searchParams.values()]),
    ]
    const betweenPlaceholders = texts.flatMap((text) => secretPathOf(text).split(/\{[^}]*\}/))
    return [...encoded, ...decoded, ...betweenPlaceholders]
  })
}

function optionsOf(type: unknown): OptionTable {
  return entryOptions(CONNECTORS_OPTION, type)
}

function readDefinition(input: unknown, previous: unknown, problems: DefinitionProblem[]): ConnectorDefinition {
  const spec = CONNECTORS_OPTION.entries.type
  const type = isMapping(input) ? findChoice(spec.choices, input.type) : undefined
  if (!isMapping(input)) problems.push({ key: '', problem: 'it must be a mapping with a type and its options' })
  else if (type === undefined) problems.push({ key: 'type', problem: `must be ${describeAllowed(spec)}` })
  return (type === undefined ? {} : readTable(optionsOf(type), input, previous, '', problems)) as ConnectorDefinition
}

function readTable(
  table: OptionTable,
  input: unknown,
  previous: unknown,
  path: string,
  problems: DefinitionProblem[],
): Values {
  const keys = Object.keys(table).join(', ')
  const given = input ?? {}
  if (!isMapping(given)) {
    problems.push({ key: path, problem: `must be a mapping with these keys: ${keys}` })
    return {}
  }
  for (const name of Object.keys(given)) {
    if (Object.hasOwn(table, name)) continue
    const isFileKey = name.endsWith('File') && Object.hasOwn(table, name.slice(0, -'File'.length))
    const problem = isFileKey
      ? 'a value can be read from a file only in the configuration file'
      : `unknown key (known keys: ${keys})`
    problems.push({ key: keyOf(path, withoutValue(name).slice(0, 100)), problem })
  }
  const before = isMapping(previous) ? previous : {}
  return Object.fromEntries(
    Object.entries(table).map(([name, spec]) => [
      name,
      readOption(spec, given[name], before[name], keyOf(path, name), problems),
    ]),
  )
}

function readOption(
  spec: OptionSpec,
  input: unknown,
  previous: unknown,
  key: string,
  problems: DefinitionProblem[],
): unknown {
  if (spec.type === 'group') return readTable(spec.options, input, previous, key, problems)
  if (spec.type === 'map') throw new TypeError(`${key}: a connector definition cannot have a map option`)
  if (spec.type !== 'records') return readScalar(spec, input, previous, key, problems)
  const entries = input ?? []
  if (Array.isArray(entries) && entries.length <= spec.max) {
    const before = matchRules(spec.entries, entries, Array.isArray(previous) ? previous : [])
    return entries.map((entry, index) => readTable(spec.entries, entry, before[index], keyOf(key, index), problems))
  }
  const keys = Object.keys(spec.entries).join(', ')
  problems.push({ key, problem: `must be a list of at most ${spec.max} mappings with these keys: ${keys}` })
  return []
}

/**
 * Returns the stored rule whose secrets each given rule keeps, if any. Rules are matched by their required keys, such as
 * `filter` and `topic`. Matching by position would move a secret to another rule when rules are removed or reordered.
 */
function matchRules(table: OptionTable, given: readonly unknown[], stored: readonly unknown[]): unknown[] {
  const keys = Object.entries(table).flatMap(([name, spec]) => ('required' in spec && spec.required ? [name] : []))
  const unmatched = new Set(stored)
  const matches: unknown[] = given.map(() => undefined)
  for (const needed of [keys.length, 1]) {
    for (const [index, rule] of given.entries()) {
      if (matches[index] !== undefined || !isMapping(rule)) continue
      const similar = [...unmatched].filter(
        (old) => isMapping(old) && keys.filter((name) => old[name] === rule[name]).length >= needed,
      )
      matches[index] = similar.length === 1 ? similar[0] : similar.find((old) => old === stored[index])
      unmatched.delete(matches[index])
    }
  }
  return matches
}

function readScalar(
  spec: ScalarOption,
  input: unknown,
  previous: unknown,
  key: string,
  problems: DefinitionProblem[],
): unknown {
  if (input === undefined && isSecret(spec)) return previous ?? spec.default
  if (input === undefined || input === null) return spec.default
  const parsed = parseOption(spec, input)
  if (!parsed.ok) {
    problems.push({ key, problem: `must be ${parsed.allowed}${parsed.cause === null ? '' : ` (${parsed.cause})`}` })
    return spec.default
  }
  const given: unknown[] = [parsed.value].flat()
  if (!given.some((item) => typeof item === 'string' && item.includes(MASK))) return parsed.value
  const kept = unmask(spec, given as string[], [previous ?? []].flat() as string[])
  if (!kept.includes(undefined)) return Array.isArray(parsed.value) ? kept : kept[0]
  const cause = 'there is no stored secret to keep in its place, or more than one'
  problems.push({ key, problem: `contains ${MASK}, the mask for a secret, but ${cause}; write the actual value` })
  return parsed.value
}

/** The API shows secrets masked. A mask that is sent back stands for the stored value. */
function unmask(spec: ScalarOption, given: readonly string[], stored: readonly string[]): (string | undefined)[] {
  if (!isSecret(spec)) return unmaskUrls(given, stored)
  if (spec.type === 'list') return unmaskHeaders(given, stored)
  return [given[0] === MASK || given[0] === stored[0] ? stored[0] : undefined]
}

function findMissing(table: OptionTable, values: Values, path: string): DefinitionProblem[] {
  return Object.entries(table).flatMap(([name, spec]): DefinitionProblem[] => {
    const key = keyOf(path, name)
    const value = values[name]
    if (spec.type === 'group') return findMissing(spec.options, value as Values, key)
    if (spec.type === 'records') {
      return (value as Values[]).flatMap((entry, index) => findMissing(spec.entries, entry, keyOf(key, index)))
    }
    if (spec.type === 'map' || !spec.required || [value ?? []].flat().length > 0) return []
    return [{ key, problem: spec.type === 'choice' ? `is required; must be ${describeAllowed(spec)}` : 'is required' }]
  })
}

function redactTable(table: OptionTable, values: Values): Values {
  return Object.fromEntries(Object.entries(table).map(([name, spec]) => [name, redactValue(spec, values[name])]))
}

function redactValue(spec: OptionSpec, value: unknown): unknown {
  if (spec.type === 'group') return redactTable(spec.options, value as Values)
  if (spec.type === 'records') return (value as Values[]).map((entry) => redactTable(spec.entries, entry))
  if (!isSecret(spec) || value === null) return value
  return Array.isArray(value) ? value.map(maskHeader) : MASK
}

function keyOf(path: string, name: string | number): string {
  return path === '' ? String(name) : `${path}.${name}`
}
