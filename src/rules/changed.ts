/** Computes what a rule with `changed` compares, and under which names it remembers that. README.md has the reasons. */
import { templateTokens } from '../base/template.ts'
import { type Comparison, RULE_LIMITS, type RuleDefinition, type RuleOutput } from './contract.ts'
import type { Expression, Place } from './expression.ts'
import type { Scope } from './scope.ts'
import { compileText } from './templates.ts'
import type { Value } from './values.ts'
import { COST } from './work.ts'

export interface CompiledMemory {
  everyMs: number
  /** The output topic without the placeholders that show the compared value, or null if it has none. */
  subject: Expression<string> | null
  /** The output topic without the placeholders that a message may fail to fill, or null if the rule needs no family. */
  family: Expression<string> | null
}

interface ComparingRule {
  name: string
  index: number
  memory: CompiledMemory | null
  forEach: Expression | null
  publish: { topic: Expression<string> | null } | null
}

/** A field, an index, or a method that decodes its receiver or selects a part of it. */
const SELECTOR = /\.\w+\b(?!\()|\[[^\]]*\]|\.(?:find|split|substring|slice|(?:from|u?int|float)\w+)\([^)]*\)/
/** A variable that reads the message's content, with what is selected from it. */
const CONTENT = new RegExp(String.raw`(?<![\w.])(?:payload|text|bytes|properties)\b(?:${SELECTOR.source})*`, 'g')

/** Returns the parts of the message that an expression reads. The whole payload is `payload` in each of its forms. */
function contentOf(expression: string): string[] {
  return (
    expression
      .replace(/,\s+/g, ',')
      .replace(/\.\?(\w+)|\[\??['"](\w+)['"]\]/g, '.$1$2')
      .match(CONTENT)
      ?.map((path) => (path === 'text' || path === 'bytes' ? 'payload' : path)) ?? []
  )
}

/** Returns null for a rule without `changed`. The rule's expressions must be valid. */
export function compileMemory(definition: RuleDefinition, place: Place): CompiledMemory | null {
  const { changed, when, forEach, publish, orEvery = Number.POSITIVE_INFINITY } = definition
  if (changed === undefined) return null
  const everyMs = orEvery * 1_000
  if (forEach !== undefined) return { everyMs, subject: null, family: null }
  const compared = contentOf(changed)
  const all = templateTokens(publish!.topic!).flatMap(({ kind, text }) => (kind === 'literal' ? [] : [text]))
  const showsValue = (text: string) =>
    text.trim() === changed.trim() || (compared.length > 0 && compared.every((path) => contentOf(text).includes(path)))
  const subject = all.filter((text) => !showsValue(text))
  const family = subject.filter((text) => contentOf(text).length === 0)
  const compile = (placeholders: readonly string[]): Expression<string> => {
    // The tenant's limit on patterns has already counted those of the topic.
    const own = { ...place, patterns: { count: 0, instructions: 0 } }
    const parts = placeholders.map((text) => compileText(`{${text}}`, own))
    return (scope) => parts.map((part) => part(scope)).join('\0')
  }
  return {
    everyMs,
    subject: subject.length < all.length ? compile(subject) : null,
    family: when !== undefined && family.length < subject.length ? compile(family) : null,
  }
}

/**
 * @param value the value of `changed` as JSON, or null if the message has none
 * @param outputs the rule's outputs for this message
 */
export function comparisonOf(
  scope: Scope,
  rule: ComparingRule,
  value: string | null,
  outputs: readonly RuleOutput[],
): Comparison {
  const { everyMs, subject, family } = rule.memory!
  const topics = outputs.length > 0 ? outputs.map(({ message }) => message.topic) : unusedTopics(scope, rule)
  const own = subject && attempt(scope, subject)
  const subjects = subject === null ? [...new Set(topics)] : own === null ? [] : [own]
  const names = subjects.map((each) => `${rule.name}\0out\0${each}`)
  // A list that lacks an item names no topic for it, so only the input topic can show that the value was different.
  if (rule.forEach !== null) names.push(`${rule.name}\0in\0${scope.message.topic}`)
  const familyName = family && attempt(scope, family)
  return {
    ruleIndex: rule.index,
    names,
    family: familyName === null ? null : `${rule.name}\0family\0${familyName}`,
    value: value === null || subject === null ? value : `${value}\0${topics[0] ?? ''}`,
    everyMs,
  }
}

/** Returns the topics to which the rule would have published, as far as the message determines them. */
function unusedTopics(scope: Scope, { forEach, publish }: ComparingRule): string[] {
  const items = (forEach && (attempt(scope, forEach) as Value[] | null)) ?? []
  const topics: string[] = []
  scope.items = items
  for (let index = 0; index < Math.min(Math.max(1, items.length), RULE_LIMITS.outputsPerMessage); index++) {
    scope.index = index
    const topic = attempt(scope, publish!.topic!)
    if (topic !== null) topics.push(topic)
  }
  return topics
}

/** Evaluates an expression whose failure is no error of the rule. Returns null if it fails. */
export function attempt<Result>(scope: Scope, expression: Expression<Result>): Result | null {
  try {
    return expression(scope)
  } catch {
    scope.spent += COST.fault
    return null
  }
}
