import { compileMemory } from './changed.ts'
import {
  InvalidRule,
  type MessageFields,
  type RuleDefinition,
  type RuleHost,
  type RuleSet,
  type RuleWarning,
} from './contract.ts'
import { readDefinitions } from './definition.ts'
import { Mistake } from './errors.ts'
import { type CompiledRule, Evaluator } from './evaluator.ts'
import { compileExpression, compileOutput, type Place } from './expression.ts'
import type { CompiledFields } from './rewrite.ts'
import { compileText, compileTopic, exampleTopic, readsOnlyTopic } from './templates.ts'
import { KINDS, type Kind } from './values.ts'
import { WARNINGS_MAX } from './work.ts'

const ANY_TOPIC: RuleHost = { tenant: '', topicProblem: () => null }

/**
 * Checks a tenant's list of rules from the configuration file, the API or the CLI, and returns it in its stored form.
 * Throws {@link InvalidRule} for the first mistake.
 */
export function parseRules(raw: unknown): RuleDefinition[] {
  const definitions = readDefinitions(raw)
  compileRules(definitions, ANY_TOPIC)
  return definitions
}

/** Compiles the result of {@link parseRules}. Throws {@link InvalidRule}, also for a literal topic that the host refuses. */
export function compileRules(definitions: readonly RuleDefinition[], host: RuleHost): RuleSet {
  const patterns = { count: 0, instructions: 0 }
  const rules = definitions.map((definition, index) => compileRule(definition, index, host, patterns))
  return new Evaluator(definitions, rules, host)
}

function compileRule(
  definition: RuleDefinition,
  index: number,
  host: RuleHost,
  patterns: Place['patterns'],
): CompiledRule {
  const { name, filter, set, forEach } = definition
  const warnings: RuleWarning[] = []
  const findings: Place['findings'] = { slips: [] }
  if (filter.startsWith('$') && host.topicProblem(exampleTopic(filter, 'x'), name) !== null)
    warnings.push({ field: 'filter', position: null, message: 'messages on reserved topics meet no rule' })

  function field<Compiled>(
    path: string,
    text: string | undefined,
    compile: (text: string) => Compiled,
  ): Compiled | null {
    try {
      const compiled = text === undefined ? null : compile(text)
      for (const { offset, message, hint } of findings.slips.splice(0))
        warnings.push({ field: path, position: offset === null ? null : offset + 1, message: `${message}; ${hint}` })
      return compiled
    } catch (error) {
      if (!(error instanceof Mistake)) throw error
      const position = error.offset === null ? null : error.offset + 1
      throw new InvalidRule({ rule: name, index, field: path, position, problem: error.message, hint: error.hint })
    }
  }

  function expression(key: 'when' | 'changed' | 'require' | 'forEach', place: Place, kinds: readonly Kind[]) {
    return field(key, definition[key], (text) => compileExpression(text, place, kinds))
  }

  function action(key: string, given: MessageFields | undefined, place: Place): CompiledFields | null {
    if (given === undefined) return null
    const [topicField, payloadField] = [`${key}.topic`, `${key}.payload`]
    return {
      topicField,
      topic: field(topicField, given.topic, (text) => compileTopic(text, place, host, name)),
      payloadField,
      payload: field(payloadField, given.payload, (text) => compileOutput(text, place)),
      retain: given.retain ?? null,
      expirySeconds: given.expirySeconds ?? null,
      userProperties: Object.entries(given.userProperties ?? {}).map(([property, template]) => {
        const path = `${key}.userProperties.${property}`
        return { name: property, field: path, value: field(path, template, (text) => compileText(text, place))! }
      }),
    }
  }

  const matched: Place = { hasItem: false, filter, patterns, findings }
  const afterSet: Place = set?.topic === undefined ? matched : { ...matched, filter: '#' }
  return {
    name,
    index,
    filter,
    enabled: definition.enabled !== false,
    when: expression('when', matched, ['bool']),
    changed: expression('changed', matched, KINDS),
    require: expression('require', matched, ['bool']),
    otherwise: action('otherwise', definition.otherwise, matched),
    set: action('set', set, matched),
    forEach: expression('forEach', afterSet, ['list']),
    publish: action('publish', definition.publish, { ...afterSet, hasItem: forEach !== undefined }),
    memory: compileMemory(definition, matched),
    drop: definition.drop === true,
    builtIn: definition.builtIn === true,
    onlyMoves: onlyMoves(definition),
    warnings: warnings.slice(0, WARNINGS_MAX),
  }
}

function onlyMoves({ name, filter, enabled, set, ...others }: RuleDefinition): boolean {
  if (set?.topic === undefined || Object.keys(set).length > 1 || Object.keys(others).length > 0) return false
  return readsOnlyTopic(set.topic)
}
