import { BrokerError } from '../../base/errors.ts'
import type { OptionUnit } from '../../base/options/option.ts'
import { readBoolean } from '../../base/options/option-value.ts'
import { findAmbiguity, parseQuantity } from '../../base/options/quantity.ts'
import { CUT_BYTES_MAX } from '../range/boundary.ts'
import { BALANCERS, type BalancerName } from './contract.ts'
import {
  checkRules,
  isEnabled,
  KEY_SPACE_RULES,
  type KeySpaceRules,
  keySpaceRules,
  RULES,
  type Rules,
} from './rules.ts'

/**
 * A balancer rule as operators set it and as it is stored: a name such as `services.inbox.voters`, and its value as
 * text.
 */
export type RuleText = readonly [name: string, text: string]

/**
 * Returns the rules of the range balancer: the defaults, overridden by `texts`. Throws CONFIG_INVALID, naming the rule,
 * if one is malformed or the combination is invalid. Examples of `texts`:
 *
 *     enabled.merge = true
 *     coolDownMs = 60000
 *     services.dist.learnersOn = mqtt,dist
 *     services.inbox.preSplit = 61,6d    (keys in hexadecimal)
 */
export function rulesFrom(texts: Iterable<RuleText>): Rules {
  const rules: Rules = { ...RULES, enabled: { ...RULES.enabled }, services: {} }
  const keySpaces: Record<string, Partial<KeySpaceRules>> = {}
  for (const [keySpace, own] of Object.entries(RULES.services)) keySpaces[keySpace] = { ...own }
  const names = new Set<string>()
  for (const [name, text] of texts) {
    setRule(rules, keySpaces, name, text)
    names.add(name)
  }
  if (names.has('coolDownMs') && !names.has('loadCoolDownMs')) rules.loadCoolDownMs = rules.coolDownMs
  rules.spreadsWithoutPressure = names.has('spreadLoad')
  const result = { ...rules, services: keySpaces }
  checkRules(result)
  return result
}

/** Returns all rules, including those of `keySpaces`, as texts that {@link rulesFrom} can parse. */
export function textsFrom(rules: Rules, keySpaces: readonly string[]): RuleText[] {
  const switches = BALANCERS.map((name): RuleText => [`enabled.${name}`, String(isEnabled(rules, name))])
  const numbers = Object.entries(rules).flatMap(([name, value]): RuleText[] =>
    typeof value === 'number' ? [[name, String(value)]] : [],
  )
  const own = keySpaces.flatMap((keySpace) =>
    Object.entries(keySpaceRules(rules, keySpace)).map(([rule, value]): RuleText => {
      return [`services.${keySpace}.${rule}`, textOf(value as KeySpaceRules[keyof KeySpaceRules])]
    }),
  )
  return [...switches, ...numbers, ...own]
}

/**
 * Converts what an operator typed, such as `on`, `1m30s` or `512Mi`, to the plain text that is stored and that every release
 * reads. Text that cannot be converted is returned unchanged, for {@link rulesFrom} to reject. Throws if the
 * unit is ambiguous.
 */
export function canonicalRuleText(name: string, text: string): string {
  if (name.startsWith('enabled.')) return String(readBoolean(text) ?? text)
  if (name.endsWith('.learnersOn')) return text.toLowerCase().replaceAll(' ', '')
  if (name.endsWith('.preSplit')) return text
  const ambiguity = findAmbiguity(text, unitOf(name))
  if (ambiguity !== null) refuse(name, `must have one meaning (${ambiguity})`)
  const value = parseQuantity(text, unitOf(name))
  return Number.isSafeInteger(value) ? String(value) : text
}

function unitOf(name: string): OptionUnit {
  if (name.endsWith('Ms')) return 'ms'
  if (name.endsWith('Percent')) return 'percent'
  return name.includes('Bytes') ? 'bytes' : 'count'
}

function textOf(value: KeySpaceRules[keyof KeySpaceRules]): string {
  if (typeof value === 'number') return String(value)
  return value.map((item) => (typeof item === 'string' ? item : Buffer.from(item).toString('hex'))).join()
}

function setRule(rules: Rules, keySpaces: Record<string, Partial<KeySpaceRules>>, name: string, text: string): void {
  const [first = '', second = '', third = '', ...rest] = name.split('.')
  if (rest.length > 0) refuse(name, 'does not exist')
  if (first === 'enabled' && BALANCERS.includes(second as BalancerName) && third === '') {
    if (text !== 'true' && text !== 'false') refuse(name, `is "${text}" and must be true or false`)
    rules.enabled[second as BalancerName] = text === 'true'
  } else if (first === 'services' && /^[a-z]+$/.test(second) && Object.hasOwn(KEY_SPACE_RULES, third)) {
    const value = keySpaceValue(name, third as keyof KeySpaceRules, text)
    keySpaces[second] = { ...keySpaces[second], [third]: value }
  } else if (second === '' && Object.hasOwn(RULES, first) && typeof RULES[first as keyof Rules] === 'number') {
    Object.assign(rules, { [first]: numberOf(name, text) })
  } else refuse(name, 'does not exist')
}

function keySpaceValue(name: string, rule: keyof KeySpaceRules, text: string): KeySpaceRules[keyof KeySpaceRules] {
  const items = text === '' ? [] : text.split(',')
  if (rule === 'learnersOn') return items
  return rule === 'preSplit' ? items.map((item) => keyOf(name, item)) : numberOf(name, text)
}

function numberOf(name: string, text: string): number {
  if (!/^\d{1,15}$/.test(text)) refuse(name, `is "${text}" and must be a whole number`)
  return Number(text)
}

function keyOf(name: string, text: string): Uint8Array {
  if (!/^([0-9a-f]{2})+$/i.test(text)) refuse(name, `contains "${text}" and must be a list of keys in hexadecimal`)
  if (text.length > 2 * CUT_BYTES_MAX) refuse(name, `contains a key of more than ${CUT_BYTES_MAX} bytes`)
  return Uint8Array.from(text.match(/../g)!, (pair) => Number.parseInt(pair, 16))
}

function refuse(name: string, why: string): never {
  throw new BrokerError('CONFIG_INVALID', `Invalid balancer policy: "${name}" ${why}`)
}
