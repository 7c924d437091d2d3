/** The types and limits of rules. This file loads nothing else, so any layer above may import it at no cost. */

import { BrokerError } from '../base/errors.ts'
import type { CivilMs } from '../base/time/civil-time.ts'
import type { Message } from '../domain/message.ts'
import type { RuleEffect } from '../domain/rule-effects.ts'

/** The version of the rule language. It is stored with the definitions, and rises when their meaning changes. */
export const RULE_LANGUAGE_VERSION = 1

export const RULE_NAME_PATTERN = '^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$'

export const RULE_LIMITS = {
  rulesPerTenant: 64,
  /** The JSON of all definitions of one tenant. */
  definitionBytes: 64 * 1024,
  filterLength: 1_024,
  expressionLength: 2_048,
  expressionNodes: 256,
  expressionDepth: 32,
  patternLength: 256,
  /** The size of one compiled RE2 program. */
  patternInstructions: 500,
  /** The patterns in all rules of one tenant. */
  patternsPerTenant: 64,
  patternInstructionsPerTenant: 4_000,
  /** The user properties that one action sets. */
  userProperties: 16,
  /** The largest payload that a rule can read. Rules that do not read the payload accept any size. */
  payloadBytes: 256 * 1024,
  payloadDepth: 32,
  /** The longest text or byte string that an expression computes, and the largest payload that it produces. */
  valueBytes: 512 * 1024,
  outputsPerMessage: 2_048,
  /** The size of the outputs of one message, in addition to `outputCopies` times the size of its own payload. */
  outputBytes: 1024 * 1024,
  outputCopies: 4,
  /** The work that the rules may do for one message. README.md defines the unit. */
  workPerMessage: 4_000_000,
} as const

/** The fields of a message that `set`, `otherwise` and `publish` can give. Every other field is kept. */
export interface MessageFields {
  /** A template. */
  topic?: string
  /** An expression. Text and bytes are sent as they are, and any other value as JSON. */
  payload?: string
  retain?: boolean
  expirySeconds?: number
  /** Templates by name. Each replaces all of the message's user properties of that name. */
  userProperties?: Record<string, string>
}

/**
 * A rule as it is stored and shown. Its parts run in this order: filter, when, changed, require (otherwise), set,
 * publish (forEach), drop.
 */
export interface RuleDefinition {
  name: string
  filter: string
  enabled: boolean
  when?: string
  changed?: string
  /** In seconds. The input may also be a duration such as `60s`. */
  orEvery?: number
  require?: string
  otherwise?: MessageFields
  set?: MessageFields
  forEach?: string
  publish?: MessageFields
  drop?: true
  /** Marks a rule of the broker itself, which the limits per message do not count. No user's definition can have it. */
  builtIn?: true
}

/** A mistake in a definition. */
export interface RuleProblem {
  /** The rule's name, or null if it has no valid one or the problem concerns the whole list. */
  rule: string | null
  /** The rule's position in the list, from 0, or null if the problem concerns the whole list. */
  index: number | null
  /** The path within the rule, such as `publish.topic`. It is empty for the rule as a whole. */
  field: string
  /** The character in the field's expression or template, from 1. */
  position: number | null
  problem: string
  hint: string | null
}

/** A rule runs, but probably not as its author meant. A warning has no text from a message. */
export interface RuleWarning {
  field: string
  position: number | null
  message: string
}

export function describeWarning(rule: string, { field, position, message }: RuleWarning): string {
  return `Rule "${rule}", ${field}${position === null ? '' : `, position ${position}`}: ${message}`
}

/** A definition was refused. The message names the rule, the field, the position, the problem and the hint. */
export class InvalidRule extends BrokerError {
  readonly detail: RuleProblem

  constructor(detail: RuleProblem) {
    const { rule, index, field, position, problem, hint } = detail
    const subject = rule !== null ? `Rule "${rule}"` : index !== null ? `Rule ${index + 1}` : 'Rules'
    const place = [subject, field, position === null ? '' : `position ${position}`].filter((part) => part !== '')
    super('INVALID_ARGUMENT', `${place.join(', ')}: ${problem}${hint === null ? '' : `; ${hint}`}`)
    this.detail = detail
  }
}

/** What the rules need to know about their tenant. */
export interface RuleHost {
  readonly tenant: string
  /**
   * Returns why a rule may not write to this valid topic name (reserved, or over the tenant's limits), or null. The
   * reason must not quote the topic. It is called for every topic that a rule produces.
   */
  topicProblem(topic: string, rule: string): string | null
}

/** The circumstances of one message. The evaluator keeps no reference to it, so the caller may reuse the object. */
export interface RuleContext {
  /** The publisher's user name. It is empty if there is none. */
  user: string
  /** The expressions' `time`. It is read only if a rule uses it, so it may be a getter. */
  readonly time: CivilMs
  /** True if the message cannot become a dead letter. A rule whose `publish` fails then does not drop it. */
  lacksDeadLetters?: boolean
}

/** Whether an input is kept if a rule fails. The publisher of a QoS 0 message has not asked for it to be stored. */
export function mayBeDeadLetter({ qos }: Message, { lacksDeadLetters }: Omit<RuleContext, 'time'>): boolean {
  return qos > 0 && !lacksDeadLetters
}

/** What a rule with `changed` compares. The caller skips the rule's outputs if it remembers `value` under all `names`. */
export interface Comparison {
  ruleIndex: number
  /** Empty if the message does not determine the output topic. */
  names: readonly string[]
  /** Stands for all names that the message could have had. If it has none, the caller forgets all of them. */
  family: string | null
  /** Null differs from every value. */
  value: string | null
  everyMs: number
}

export interface RuleOutput {
  /** The payload may be the input's own, and is then valid only as long as that is. */
  message: Message
  rule: string
  /** The rule's position in the list. With `item`, it identifies the output among those of its input. */
  ruleIndex: number
  /** The position in the list of `forEach`, or 0. It is below {@link RULE_LIMITS.outputsPerMessage}. */
  item: number
}

/** A rule could not be evaluated for a message. */
export interface RuleFailure {
  rule: string
  ruleIndex: number
  field: string
  position: number | null
  /** The cause, which may quote parts of the message. Never log it. */
  message: string
  /** The cause without any text from the message, for the role `read` and for logs. */
  redacted: string
}

/** `pass` and `set-aside` route {@link RuleResult.message}. `drop` and `refuse` do not. */
export type RuleVerdict = 'pass' | 'set-aside' | 'drop' | 'refuse'

export interface RuleResult {
  verdict: RuleVerdict
  /** The input object itself if no rule changed it. The input is never modified. */
  message: Message
  /** The rule that set the message aside, dropped it or refused it. Null for `pass`. */
  rule: string | null
  /** For `refuse`: the reason string, which names the rule and has no text from the message. */
  reason: string | null
  /** The failure of the rule that dropped or refused the message, which makes the input a dead letter. Otherwise null. */
  deadLetter: RuleFailure | null
  /** The first warning of each rule that has one for this message. */
  warnings: readonly { ruleIndex: number; warning: RuleWarning }[]
  /** Empty after a refusal. */
  outputs: readonly RuleOutput[]
  failures: readonly RuleFailure[]
  /** One for each matching rule with `changed`, whether or not it has outputs. Empty after a refusal. */
  comparisons: readonly Comparison[]
  /** The work done, in the unit of {@link RULE_LIMITS.workPerMessage}. A unit takes at most about 20 ns. */
  work: number
}

/** The counters of one rule, which the evaluator increments in place. */
export interface RuleCounters {
  /** Messages whose topic matched the filter. */
  matched: number
  /** Matched messages for which `when` was false or `changed` saw no change. */
  skipped: number
  /** Messages that `set` changed. */
  modified: number
  /** Outputs of `publish`. For a rule with `changed`, the caller counts them once it has compared. */
  published: number
  dropped: number
  setAside: number
  refused: number
  errors: number
  /** Messages for which the rule had a warning. */
  warnings: number
  lastError: RuleFailure | null
}

export type StepOutcome =
  | 'disabled'
  | 'no-match'
  /** `when` was false. */
  | 'skipped'
  /** `changed` saw no change. */
  | 'unchanged'
  /** The rule ran, and the message goes on. */
  | 'applied'
  /** The rule could not be evaluated, for all items or for some. The message goes on, unless it is a dead letter. */
  | 'failed'
  | 'set-aside'
  | 'dropped'
  | 'refused'
  /** An earlier rule ended the pass. */
  | 'not-reached'

/** What one rule did with a message. A trace has one step for each rule. */
export interface RuleStep {
  rule: string
  outcome: StepOutcome
  /** The value of each of `when`, `changed`, `require` and `forEach` that was evaluated, as JSON text. */
  values: { field: string; value: string }[]
  /** The message after this rule, or null if the rule did not change it. */
  message: Message | null
  outputs: RuleOutput[]
  failure: RuleFailure | null
  /** The warnings about the definition, and then those for this message. */
  warnings: RuleWarning[]
}

export interface Forecast {
  effects: RuleEffect[]
  /** The known topics on which the message and its copies are routed, the message's own first. */
  destinations: { topic: string; conditional: boolean }[]
}

/** The compiled rules of one tenant. `compileRules` in compile.ts builds it. */
export interface RuleSet {
  readonly definitions: readonly RuleDefinition[]
  /** The counters of each definition. An element may be replaced, to carry counts over from an earlier set. */
  readonly counters: RuleCounters[]
  /** The warnings about each definition, which hold for all messages. */
  readonly warnings: readonly (readonly RuleWarning[])[]
  /** Whether the filter of any enabled rule matches. If not, {@link evaluate} would return the message as it is. */
  matches(topic: string): boolean
  /**
   * If the rules do nothing but give every message on this topic the same new topic, returns it with the indexes of the
   * rules that apply. Otherwise returns null. It counts nothing.
   */
  move(topic: string, context: RuleContext): { topic: string; ruleIndexes: number[] } | null
  /** Returns what the rules do with the messages on a topic, without knowing a message. It counts nothing. */
  forecast(topic: string): Forecast
  /** Runs the rules on a message, and counts. It never throws for any message. */
  evaluate(message: Message, context: RuleContext): RuleResult
  /** Runs the same code as {@link evaluate}, records each step, and counts nothing. */
  trace(message: Message, context: RuleContext): { result: RuleResult; steps: RuleStep[] }
}

export function newRuleCounters(): RuleCounters {
  return {
    matched: 0,
    skipped: 0,
    modified: 0,
    published: 0,
    dropped: 0,
    setAside: 0,
    refused: 0,
    errors: 0,
    warnings: 0,
    lastError: null,
  }
}
