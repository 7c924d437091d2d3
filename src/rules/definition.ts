/** Checks the shape of definitions from the configuration file, the API and the CLI. compile.ts checks their texts. */

import { isMapping } from '../base/options/mapping.ts'
import type { BooleanOption, IntegerOption } from '../base/options/option.ts'
import { parseOption } from '../base/options/option-value.ts'
import { DEAD_LETTER_CONNECTOR } from '../domain/connector-inbox.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'
import { isLong } from './arithmetic.ts'
import { InvalidRule, RULE_LIMITS, RULE_NAME_PATTERN, type RuleDefinition } from './contract.ts'
import { suggest } from './errors.ts'
import { isBuiltInName } from './sparkplug.ts'
import { isSendable } from './templates.ts'

type Refuse = (field: string, problem: string, hint?: string) => never
type Reader = (raw: unknown, field: string, refuse: Refuse) => unknown

const NAME = new RegExp(RULE_NAME_PATTERN)
const PROPERTY_NAME_LENGTH_MAX = 256
/** The decimal digits that every double holds. */
const DOUBLE_DIGITS = 15

const text: Reader = (raw, field, refuse) => {
  if (typeof raw === 'number' && isLong(raw) && raw !== Number(raw.toPrecision(DOUBLE_DIGITS)))
    return refuse(field, 'the number may have lost its last digits', 'put it in quotes')
  if (typeof raw === 'number' || typeof raw === 'boolean') return String(raw)
  if (typeof raw !== 'string')
    return refuse(field, 'must be text', 'in YAML, put quotes around text that begins with { or [')
  return raw
}

const filledText: Reader = (raw, field, refuse) => {
  const value = text(raw, field, refuse) as string
  return value.trim() === '' ? refuse(field, 'must not be empty') : value
}

function option(spec: BooleanOption | IntegerOption): Reader {
  return (raw, field, refuse) => {
    const parsed = parseOption(spec, raw)
    return parsed.ok ? parsed.value : refuse(field, `must be ${parsed.allowed}`, parsed.cause ?? undefined)
  }
}

const flag = option({ type: 'boolean', default: false, sentence: '' })
const seconds = option({ type: 'integer', default: null, min: 1, max: 0xffff_fffe, unit: 'seconds', sentence: '' })

/** Reads a mapping with known keys. A key with the value null is absent. */
function group(readers: Readonly<Record<string, Reader>>): Reader {
  const known = Object.keys(readers)
  return (raw, field, refuse) => {
    if (!isMapping(raw)) return refuse(field, 'must be a mapping', `its keys are ${known.join(', ')}`)
    const path = (key: string) => (field === '' ? key : `${field}.${key}`)
    for (const key of Object.keys(raw))
      if (!known.includes(key)) refuse(path(key.slice(0, 64)), 'unknown key', suggest(key, known))
    const given = known.filter((key) => raw[key] !== undefined && raw[key] !== null)
    if (given.length === 0) refuse(field, 'is empty', `its keys are ${known.join(', ')}`)
    return Object.fromEntries(given.map((key) => [key, readers[key]!(raw[key], path(key), refuse)]))
  }
}

const userProperties: Reader = (raw, field, refuse) => {
  const entries = isMapping(raw) ? Object.entries(raw) : []
  if (entries.length === 0 || entries.length > RULE_LIMITS.userProperties)
    refuse(field, `must map 1 to ${RULE_LIMITS.userProperties} names to templates`, 'write { sender: "{clientId}" }')
  if (entries.some(([name]) => name === '' || name.length > PROPERTY_NAME_LENGTH_MAX || !isSendable(name)))
    refuse(field, `a name must have 1 to ${PROPERTY_NAME_LENGTH_MAX} characters, and no control character`)
  if (entries.some(([name]) => name === DEAD_LETTER_CONNECTOR))
    refuse(field, `the name ${DEAD_LETTER_CONNECTOR} is reserved for connectors`)
  return Object.fromEntries(entries.map(([name, value]) => [name, text(value, `${field}.${name}`, refuse)]))
}

const fields = group({ topic: filledText, payload: filledText, retain: flag, expirySeconds: seconds, userProperties })

const rule = group({
  name: text,
  filter: filledText,
  enabled: flag,
  when: filledText,
  changed: filledText,
  orEvery: seconds,
  require: filledText,
  otherwise: fields,
  set: fields,
  forEach: filledText,
  publish: fields,
  drop: flag,
})

/** Returns the definitions in their stored form, or throws {@link InvalidRule}. */
export function readDefinitions(raw: unknown): RuleDefinition[] {
  const refuseList = (problem: string) =>
    new InvalidRule({ rule: null, index: null, field: '', position: null, problem, hint: null })
  if (!Array.isArray(raw)) throw refuseList('must be a list')
  if (raw.length > RULE_LIMITS.rulesPerTenant)
    throw refuseList(`a tenant may have at most ${RULE_LIMITS.rulesPerTenant}`)
  const names = new Set<string>()
  const definitions = raw.map((entry, index) => readDefinition(entry, index, names))
  if (Buffer.byteLength(JSON.stringify(definitions)) > RULE_LIMITS.definitionBytes)
    throw refuseList(`the definitions of a tenant may have at most ${RULE_LIMITS.definitionBytes} bytes`)
  return definitions
}

function readDefinition(raw: unknown, index: number, names: Set<string>): RuleDefinition {
  const given = isMapping(raw) ? raw.name : null
  const name = (typeof given === 'string' || typeof given === 'number') && NAME.test(`${given}`) ? `${given}` : null
  const refuse: Refuse = (field, problem, hint) => {
    throw new InvalidRule({ rule: name, index, field, position: null, problem, hint: hint ?? null })
  }
  const { filter, enabled = true, drop, ...rest } = rule(raw, '', refuse) as Partial<RuleDefinition>
  if (name === null)
    refuse('name', 'must have 1 to 64 letters, digits, "_", "." or "-", and begin with a letter or digit')
  if (names.has(name)) refuse('name', 'another rule has this name')
  if (isBuiltInName(name)) refuse('name', 'a built-in rule has this name', 'see the tenant setting "sparkplugAware"')
  names.add(name)
  // In YAML, a key without a value is null. Ignoring an unfinished condition would apply the rule to every message.
  for (const key of ['when', 'require'])
    if (isMapping(raw) && raw[key] === null) refuse(key, 'must not be empty', 'give a condition, or remove the key')
  if (filter === undefined) refuse('filter', 'is missing', 'give a topic filter, such as site/#')
  if (filter.length > RULE_LIMITS.filterLength)
    refuse('filter', `is longer than ${RULE_LIMITS.filterLength} characters`)
  if (isShared(filter)) refuse('filter', 'cannot be a shared subscription')
  if (!isValidTopicFilter(filter) || !isSendable(filter))
    refuse('filter', 'is not a valid topic filter', '+ stands for one whole level, and # for all levels at the end')
  const definition: RuleDefinition = { name, filter, enabled, ...rest, ...(drop && { drop }) }
  checkCombination(definition, refuse)
  return definition
}

function checkCombination(rule: RuleDefinition, refuse: Refuse): void {
  const has = (key: keyof RuleDefinition) => rule[key] !== undefined
  const needs = { otherwise: 'require', orEvery: 'changed', forEach: 'publish', changed: 'publish' } as const
  for (const [key, needed] of Object.entries(needs))
    if (has(key as keyof typeof needs) && !has(needed)) refuse(key, `needs ${needed}`)
  if (!has('require') && !has('set') && !has('publish') && !has('drop'))
    refuse('', 'has no action', 'add set, require, publish or drop')
  for (const key of ['require', 'set', 'drop'] as const) {
    if (has('changed') && has(key))
      refuse(key, 'cannot be combined with changed, which only decides about publish', 'use a separate rule')
  }
  if (has('set') && has('drop') && !has('publish')) refuse('set', 'has no effect, because the rule drops the message')
  for (const key of ['otherwise', 'publish'] as const)
    if (has(key) && rule[key]!.topic === undefined) refuse(`${key}.topic`, 'is missing')
}
