import { Type } from '@sinclair/typebox'
import { choice, field, IF_VERSION, list, nullable, object, optional, orNull, TEXT } from '../../api/schema.ts'
import type { OptionTable } from '../../base/options/option.ts'
import { RULE_OPTIONS } from '../../config/schema-rules.ts'
import type { RuleDefinition, StepOutcome } from '../../rules/contract.ts'

/** A rule as a caller may write it. */
export type RuleInput = Partial<Omit<RuleDefinition, 'orEvery' | 'drop'>> & {
  orEvery?: number | string
  drop?: boolean
}

/** Describes the fields without restricting them, so that `parseRules` reports every mistake, with its position. */
function describe(table: OptionTable): object {
  const properties = Object.entries(table).map(([name, spec]) => [
    name,
    { description: spec.sentence, ...(spec.type === 'group' ? describe(spec.options) : {}) },
  ])
  return { properties: Object.fromEntries(properties), additionalProperties: true }
}

export const RULE_INPUT = Type.Unsafe<RuleInput>({ type: 'object', ...describe(RULE_OPTIONS) })
const RULE = Type.Unsafe<RuleDefinition>({ type: 'object', ...describe(RULE_OPTIONS) })

const VERSION = field('integer', "The version of the tenant's list of API rules, or 0 if that is empty.")

const PROBLEM = object({ field: TEXT, position: orNull('integer'), message: TEXT })
const LAST_PROBLEM = nullable(
  object({
    time: field('integer', 'Unix time in ms.'),
    topic: field('string', 'The topic as the publisher sent it.'),
    field: TEXT,
    message: field('string', 'For the API role `read`, it has nothing from the payload.'),
  }),
)

const ENTRY = {
  rule: RULE,
  source: choice(['file', 'api', 'built-in'], { description: 'Only rules from `api` can be changed here.' }),
  broken: orNull('string', 'Why the rule does not run as written.'),
  warnings: list(PROBLEM, 'Likely mistakes in the definition.'),
  counters: object(
    {
      matched: field('integer', 'Messages that matched the filter.'),
      skipped: field('integer', 'Matched messages for which `when` was false or `changed` saw no change.'),
      changed: field('integer', 'Messages that `set` changed.'),
      outputs: field('integer', 'Messages that `publish` added.'),
      dropped: field('integer'),
      setAside: field('integer'),
      refused: field('integer'),
      errors: field('integer'),
      warnings: field('integer', 'Messages with a doubtful result, as from comparing text with a number.'),
    },
    { description: 'Sums over all running processes, since each started or the rule was last changed.' },
  ),
  lastError: LAST_PROBLEM,
  lastWarning: LAST_PROBLEM,
}
const COUNTED = { version: VERSION, unreachable: list(TEXT, 'The nodes that are missing from the counters.') }

export const RULES = object({ ...COUNTED, rules: list(object(ENTRY), 'In their running order.') })
export const RULE_DETAIL = object({ ...COUNTED, ...ENTRY })
export const TENANTS = object({
  tenants: list(object({ tenant: TEXT, rules: field('integer'), broken: field('integer') })),
})

export const PLACEMENT = {
  before: field('string', 'Places the rule before the one with this name.'),
  after: field('string', 'Places the rule after the one with this name.'),
  version: IF_VERSION,
}

export const SAVED = object({
  version: VERSION,
  names: list(TEXT, 'The rules from the file and the API, in their running order.'),
  warnings: list(TEXT, 'Likely mistakes in these rules.'),
  unreachable: list(TEXT, 'The nodes that did not confirm within a second that they apply the change.'),
})

const ENCODING = choice(['text', 'base64'])
const USER_PROPERTIES = list(object({ name: TEXT, value: TEXT }))

export const SAMPLE = object({
  topic: TEXT,
  ...optional({
    payload: TEXT,
    previousPayload: field('string', 'The payload of an earlier message on the topic, for rules with `changed`.'),
    encoding: choice(['text', 'base64'], { default: 'text', description: 'How both payloads are written.' }),
    clientId: TEXT,
    user: TEXT,
    qos: choice([0, 1, 2]),
    retain: field('boolean'),
    expirySeconds: Type.Integer({ minimum: 0, maximum: 2 ** 32 - 1 }),
    contentType: TEXT,
    responseTopic: TEXT,
    userProperties: USER_PROPERTIES,
  }),
})

const MESSAGE = {
  topic: TEXT,
  payload: TEXT,
  encoding: ENCODING,
  retain: field('boolean'),
  expirySeconds: orNull('integer'),
  userProperties: USER_PROPERTIES,
  ...optional({ omitted: field('boolean', 'The payload and properties are left out: the result is over 2 MiB.') }),
}

export const TEST_RESULT = object({
  outcome: choice(['passed', 'dropped', 'setAside', 'refused']),
  reason: orNull('string', 'The reason string of a refusal.'),
  isDeadLetter: field('boolean', 'True if a rule has failed, and the message would be kept as a dead letter.'),
  message: nullable(object(MESSAGE), 'The message as it would be published.'),
  outputs: list(object({ rule: TEXT, ...MESSAGE })),
  steps: list(
    object({
      rule: TEXT,
      result: choice<StepOutcome>([
        'disabled',
        'no-match',
        'skipped',
        'unchanged',
        'applied',
        'failed',
        'set-aside',
        'dropped',
        'refused',
        'not-reached',
      ]),
      values: list(object({ field: TEXT, value: TEXT }), 'The value of each evaluated expression, as JSON text.'),
      error: nullable(PROBLEM),
      warnings: list(PROBLEM, 'Likely mistakes in the definition, and doubtful results for this message.'),
      message: nullable(object(MESSAGE), 'The message after this rule, if the rule changed it.'),
      outputs: list(object(MESSAGE)),
    }),
  ),
})
