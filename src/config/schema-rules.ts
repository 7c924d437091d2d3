/** The `rules` list of the configuration file. It has the same validator as the rules of the API. */

import { isMapping } from '../base/options/mapping.ts'
import type { GroupOption, OptionTable, RecordsOption, StringOption } from '../base/options/option.ts'
import { isTenantName, type TenantId } from '../domain/ids.ts'
import { ReservedTopics } from '../events/index.ts'
import { compileRules } from '../rules/compile.ts'
import { describeWarning, InvalidRule, RULE_NAME_PATTERN, type RuleHost } from '../rules/contract.ts'
import { readDefinitions } from '../rules/definition.ts'
import { join, type Path } from './keys.ts'

const DEFAULT_TENANT = 'default'
/** Knows the topics that are always reserved. Only a node knows those that depend on a tenant's settings. */
const OFFLINE_HOST: RuleHost = {
  tenant: DEFAULT_TENANT,
  topicProblem: (topic) =>
    new ReservedTopics().has(DEFAULT_TENANT as TenantId, topic) ? 'the topic is reserved for the broker' : null,
}

function text(sentence: string): StringOption {
  return { type: 'string', default: null, sentence }
}

function messageFields(sentence: string): GroupOption {
  const kept = { default: null, absent: 'unchanged' } as const
  const options: OptionTable = {
    topic: { ...text('Template of the topic, such as `site/{topic[1]}`.'), ...kept },
    payload: { ...text('Expression for the payload.'), ...kept },
    retain: { type: 'boolean', ...kept, sentence: 'The retain flag.' },
    expirySeconds: {
      type: 'integer',
      ...kept,
      min: 1,
      max: 2 ** 32 - 2,
      unit: 'seconds',
      sentence: 'Message expiry interval.',
    },
    userProperties: { type: 'mapping', ...kept, sentence: 'Templates of user properties, by name.' },
  }
  return { type: 'group', sentence, options }
}

/** The fields of a rule. The API's schema is derived from this table too. */
export const RULE_OPTIONS: OptionTable = {
  name: {
    ...text('Name of the message rule, unique within its tenant.'),
    required: true,
    pattern: RULE_NAME_PATTERN,
    allowed: '1 to 64 letters, digits and _ . -',
  },
  filter: { ...text('Topic filter that selects the messages.'), required: true },
  enabled: { type: 'boolean', default: true, sentence: 'Whether the message rule runs.' },
  when: text('Condition under which the message rule runs.'),
  changed: text('Expression whose value must differ from the last one for the same output topic.'),
  orEvery: {
    type: 'integer',
    default: null,
    min: 1,
    max: 2 ** 32 - 2,
    unit: 'seconds',
    sentence: 'With `changed`, the time after which an unchanged value counts too.',
  },
  require: text('Condition that a message must meet, or it is refused.'),
  otherwise: messageFields('Sets a message aside under another topic if it does not meet `require`.'),
  set: messageFields('Changes the message itself.'),
  forEach: text('Expression for a list. `publish` then runs once for each item.'),
  publish: messageFields('Publishes a further message.'),
  drop: { type: 'boolean', default: false, sentence: 'Acknowledges the message without delivering it.' },
}

export const RULES_OPTION = {
  type: 'records',
  verbatim: true,
  reload: 'always',
  entryName: 'rule',
  max: 10_000,
  sentence:
    'Message rules that change, check or react to messages, in their running order. See docs/applications/rules.md.',
  entries: {
    ...RULE_OPTIONS,
    tenant: { type: 'string', default: DEFAULT_TENANT, sentence: 'Tenant whose messages the message rule sees.' },
  } as OptionTable,
} as const satisfies RecordsOption

/** Groups the file's rules by tenant. Each keeps its index in the file, and loses its key `tenant`. */
export function rulesByTenant(list: readonly unknown[]): Map<unknown, { index: number; rule: unknown }[]> {
  const tenants = new Map<unknown, { index: number; rule: unknown }[]>()
  for (const [index, entry] of list.entries()) {
    const { tenant: given, ...rule } = isMapping(entry) ? entry : { tenant: null }
    const tenant = typeof given === 'number' ? String(given) : (given ?? DEFAULT_TENANT)
    tenants.getOrInsert(tenant, []).push({ index, rule: isMapping(entry) ? rule : entry })
  }
  return tenants
}

/** Returns one line for each rule with a mistake, and for each likely one. `where` gives the file and line of a key. */
export function checkRuleList(
  list: readonly unknown[],
  where: (path: Path) => string,
): { problems: string[]; warnings: string[] } {
  const warnings: string[] = []
  const line = (path: Path, problem: string) => `${join(path)} (${where(path)}): ${problem}`
  const check = (entries: readonly { index: number; rule: unknown }[]): string[] => {
    try {
      const set = compileRules(readDefinitions(entries.map(({ rule }) => rule)), OFFLINE_HOST)
      for (const [at, { name }] of set.definitions.entries()) {
        for (const warning of set.warnings[at]!)
          warnings.push(
            line(['rules', String(entries[at]!.index), ...warning.field.split('.')], describeWarning(name, warning)),
          )
      }
      return []
    } catch (error) {
      if (!(error instanceof InvalidRule)) throw error
      const { field } = error.detail
      const index = error.detail.index === null ? null : entries[error.detail.index]!.index
      const path = index === null ? [] : [String(index), ...(field === '' ? [] : field.split('.'))]
      return [line(['rules', ...path], new InvalidRule({ ...error.detail, index }).message)]
    }
  }
  const problems = [...rulesByTenant(list)].flatMap(([tenant, entries]) => {
    if (typeof tenant !== 'string' || !isTenantName(tenant)) {
      return [line(['rules', String(entries[0]!.index), 'tenant'], 'must be 1 to 64 letters, digits and _ . : @ -')]
    }
    const ofList = check(entries)
    const ofRules = ofList.length === 0 ? [] : entries.flatMap((entry) => check([entry]))
    return [...new Set([...ofRules, ...ofList])]
  })
  return { problems, warnings }
}
