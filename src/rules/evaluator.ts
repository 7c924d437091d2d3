/**
 * Runs a tenant's rules on one message, in one pass.
 *
 * Hot path: a rule that only rewrites the topic allocates the pass, the message and the result, and touches neither the
 * payload nor the properties. Benchmark: `rules`.
 */

import { errorMessage } from '../base/errors.ts'
import { shortened } from '../base/text/phrases.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../domain/message.ts'
import { topicMatches } from '../domain/topic.ts'
import { attempt, type CompiledMemory, comparisonOf } from './changed.ts'
import {
  type Comparison,
  type Forecast,
  mayBeDeadLetter,
  newRuleCounters,
  RULE_LIMITS,
  type RuleContext,
  type RuleCounters,
  type RuleDefinition,
  type RuleFailure,
  type RuleHost,
  type RuleOutput,
  type RuleResult,
  type RuleSet,
  type RuleStep,
  type RuleVerdict,
  type RuleWarning,
  type StepOutcome,
} from './contract.ts'
import { Fault, NO_PAYLOAD } from './errors.ts'
import type { Expression } from './expression.ts'
import { forecast } from './forecast.ts'
import { toJson } from './json.ts'
import { type CompiledFields, rewrite, topicOf, unlessDeleted } from './rewrite.ts'
import { PAYLOAD_TOO_LARGE, Scope } from './scope.ts'
import type { Value } from './values.ts'
import { COST, OUT_OF_WORK, Work } from './work.ts'

export interface CompiledRule {
  name: string
  index: number
  filter: string
  enabled: boolean
  when: Expression | null
  changed: Expression | null
  memory: CompiledMemory | null
  require: Expression | null
  otherwise: CompiledFields | null
  set: CompiledFields | null
  forEach: Expression | null
  publish: CompiledFields | null
  drop: boolean
  builtIn: boolean
  /** True if the rule only sets the topic, and reads nothing but the topic. */
  onlyMoves: boolean
  warnings: readonly RuleWarning[]
}

const NONE: readonly never[] = Object.freeze([])
const EMPTY: Message = {
  topic: '',
  payload: NO_BYTES,
  qos: 0,
  retain: false,
  properties: NO_BYTES,
  expirySeconds: NO_EXPIRY,
  timestamp: 0,
  publisher: '',
}
const QUOTED_LENGTH_MAX = 120
const TRACED_LENGTH_MAX = 1_000

export class Evaluator implements RuleSet {
  readonly definitions: readonly RuleDefinition[]
  readonly counters: RuleCounters[]
  readonly warnings: RuleSet['warnings']
  readonly #rules: readonly CompiledRule[]
  readonly #host: RuleHost

  constructor(definitions: readonly RuleDefinition[], rules: readonly CompiledRule[], host: RuleHost) {
    this.definitions = definitions
    this.counters = rules.map(newRuleCounters)
    this.warnings = rules.map(({ warnings }) => warnings)
    this.#rules = rules
    this.#host = host
  }

  matches(topic: string): boolean {
    for (const { enabled, filter } of this.#rules) if (enabled && topicMatches(filter, topic)) return true
    return false
  }

  move(topic: string, context: RuleContext): ReturnType<RuleSet['move']> {
    const scope = new Scope(this.#host, context, { ...EMPTY, topic })
    const ruleIndexes: number[] = []
    for (const { enabled, filter, onlyMoves, set, index } of this.#rules) {
      if (!enabled || !topicMatches(filter, scope.message.topic)) continue
      if (!onlyMoves) return null
      try {
        scope.message.topic = topicOf(scope, set!)
      } catch {
        // `evaluate` meets the same fault, and reports it.
        return null
      }
      ruleIndexes.push(index)
    }
    return ruleIndexes.length === 0 ? null : { topic: scope.message.topic, ruleIndexes }
  }

  forecast(topic: string): Forecast {
    return forecast(this.#rules, this.#host, { ...EMPTY, topic })
  }

  evaluate(message: Message, context: RuleContext): RuleResult {
    return new Pass(this.#host, context, message).run(this.#rules, this.counters, null)
  }

  trace(message: Message, context: RuleContext): { result: RuleResult; steps: RuleStep[] } {
    const steps = this.#rules.map(({ name, warnings }): RuleStep => {
      return {
        rule: name,
        outcome: 'not-reached',
        values: [],
        message: null,
        outputs: [],
        failure: null,
        warnings: [...warnings],
      }
    })
    const result = new Pass(this.#host, context, message).run(this.#rules, this.#rules.map(newRuleCounters), steps)
    return { result, steps }
  }
}

class Pass extends Scope {
  #verdict: RuleVerdict = 'pass'
  #reason: string | null = null
  #deadLetter: RuleFailure | null = null
  #warned: RuleResult['warnings'][number][] | null = null
  #outputs: RuleOutput[] | null = null
  /** The bytes that further outputs may have. */
  #outputBytesLeft = RULE_LIMITS.outputBytes + RULE_LIMITS.outputCopies * this.message.payload.length
  #failures: RuleFailure[] | null = null
  /** The value of the current rule's `changed`, as JSON. */
  #compared: string | null = null
  #comparisons: Comparison[] | null = null
  /** True if the message is a deletion that has passed a `require` without meeting it. */
  #isUnchecked = false
  #step: RuleStep | null = null
  /** The trace has its own budget, so that it does not change the result. */
  #traceWork: Work | null = null

  run(rules: readonly CompiledRule[], counters: readonly RuleCounters[], steps: RuleStep[] | null): RuleResult {
    let last: string | null = null
    for (let index = 0; index < rules.length && last === null; index++) {
      const rule = rules[index]!
      const before = this.message
      this.#step = steps === null ? null : steps[index]!
      const outcome = this.#apply(rule, counters[index]!)
      if (this.warnings !== null) this.#reportWarnings(index, counters[index]!, this.warnings)
      if (this.#verdict !== 'pass') last = rule.name
      if (this.#step === null) continue
      this.#step.outcome = outcome
      this.#step.message = this.message === before ? null : this.message
      this.#step.outputs = this.#outputs?.filter(({ ruleIndex }) => ruleIndex === index) ?? []
    }
    if (this.#verdict === 'refuse') this.#outputs = this.#comparisons = null
    if (!mayBeDeadLetter(this.message, this.context)) this.#deadLetter = null
    if (this.#isUnchecked) {
      // A refusal would also have discarded the outputs of the other rules.
      this.#outputs &&= this.#outputs.filter(isDeletion)
      for (const step of steps ?? NONE) step.outputs = step.outputs.filter(isDeletion)
    }
    if (this.#outputs !== null) {
      for (const { ruleIndex } of this.#outputs)
        if (rules[ruleIndex]!.changed === null) counters[ruleIndex]!.published++
    }
    return {
      verdict: this.#verdict,
      message: this.message,
      rule: last,
      reason: this.#reason,
      deadLetter: this.#deadLetter,
      warnings: this.#warned ?? NONE,
      outputs: this.#outputs ?? NONE,
      failures: this.#failures ?? NONE,
      comparisons: this.#comparisons ?? NONE,
      work: this.spent,
    }
  }

  #apply(rule: CompiledRule, counters: RuleCounters): StepOutcome {
    if (!rule.enabled) return 'disabled'
    // Filters are matched even when the budget is spent, so that a `require` or `set` is never passed over.
    this.spent += 1 + (this.message.topic.length >> 1)
    if (!topicMatches(rule.filter, this.message.topic)) return 'no-match'
    counters.matched++
    return rule.changed === null ? this.#act(rule, counters) : this.#compare(rule, counters)
  }

  /** Runs a rule with `changed`. Its value counts even if the rule has no output, so that an alarm fires again. */
  #compare(rule: CompiledRule, counters: RuleCounters): StepOutcome {
    const first = this.#outputs?.length ?? 0
    this.#compared = null
    const outcome = this.#act(rule, counters)
    if (outcome === 'skipped' && !this.isDeletion) this.#compared = attempt(this, () => this.#readChanged(rule))
    this.#comparisons ??= []
    this.#comparisons.push(comparisonOf(this, rule, this.#compared, this.#outputs?.slice(first) ?? NONE))
    return outcome
  }

  #act(rule: CompiledRule, counters: RuleCounters): StepOutcome {
    try {
      const applies = rule.when === null || this.#read('when', rule.when)
      if (applies !== false && this.isDeletion && rule.require !== null)
        this.#isUnchecked ||= attempt(this, () => this.#read('require', rule.require!)) !== true
      if (applies === undefined) return this.#deleteCopies(rule)
      if (applies === false) {
        counters.skipped++
        return 'skipped'
      }
      if (rule.changed !== null && !this.isDeletion) this.#compared = this.#readChanged(rule)
    } catch (fault) {
      this.#fail(rule, counters, fault)
      // A publisher must not get past a check, stamp or drop by using up the budget before its condition is evaluated.
      const guards = rule.require !== null || rule.set !== null || rule.drop
      return guards && fault === OUT_OF_WORK ? this.#refuseUnevaluated(rule, counters) : 'failed'
    }

    try {
      if (rule.require !== null && !this.isDeletion && !this.#meets(rule, counters)) return this.#reject(rule, counters)
      if (rule.set !== null) {
        this.replace(this.#rewritten(rule.set))
        counters.modified++
      }
    } catch (fault) {
      this.#fail(rule, counters, fault)
      return this.#refuseUnevaluated(rule, counters)
    }

    if (rule.publish !== null) {
      try {
        if (rule.builtIn) this.#publishBuiltIn(rule, rule.publish)
        else this.#publish(rule, rule.publish, false)
      } catch (fault) {
        this.#fail(rule, counters, fault)
        // The outputs do not stand for the whole message, so it must be kept, or else go on.
        if (rule.drop && mayBeDeadLetter(this.message, this.context)) {
          this.#verdict = 'drop'
          this.#deadLetter = counters.lastError
        }
        return 'failed'
      }
    }
    if (!rule.drop) return 'applied'
    counters.dropped++
    this.#verdict = 'drop'
    return 'dropped'
  }

  /** Evaluates a field. The result is undefined if it needs the payload and the message is a deletion. */
  #read(field: string, expression: Expression): Value | undefined {
    this.field = field
    const value = unlessDeleted(this, expression)
    if (this.#step !== null && value !== undefined) this.#step.values.push({ field, value: this.#describe(value) })
    return value
  }

  #describe(value: Value): string {
    try {
      this.#traceWork ??= new Work()
      return shortened(toJson(value, this.#traceWork), TRACED_LENGTH_MAX)
    } catch {
      return '"(too large to show)"'
    }
  }

  #readChanged(rule: CompiledRule): string {
    const value = this.withRoundedDigits(toJson(this.#read('changed', rule.changed!) as Value, this))
    this.spend(COST.output + value.length + this.message.topic.length)
    return value
  }

  #meets(rule: CompiledRule, counters: RuleCounters): boolean {
    try {
      return this.#read('require', rule.require!) === true
    } catch (fault) {
      this.#fail(rule, counters, fault)
      // A message that exceeds a limit of the broker may well meet the rule.
      if (rule.otherwise === null && (fault === OUT_OF_WORK || fault === PAYLOAD_TOO_LARGE))
        this.#deadLetter = counters.lastError
      return false
    }
  }

  #reject(rule: CompiledRule, counters: RuleCounters): StepOutcome {
    if (rule.otherwise === null) return this.#refuse(counters, `The message does not meet rule "${rule.name}"`)
    // The pass ends here, so a small reserve lets a message be set aside even if it has used up the budget.
    const { spent } = this
    const credit = Math.max(0, spent - (RULE_LIMITS.workPerMessage - COST.reserve))
    this.spent -= credit
    try {
      this.replace(this.#rewritten(rule.otherwise))
    } finally {
      this.spent += credit
    }
    counters.setAside++
    this.#verdict = 'set-aside'
    return 'set-aside'
  }

  #refuseUnevaluated(rule: CompiledRule, counters: RuleCounters): StepOutcome {
    this.#deadLetter = counters.lastError
    return this.#refuse(counters, `Rule "${rule.name}" cannot be evaluated for this message (${this.field})`)
  }

  #refuse(counters: RuleCounters, reason: string): StepOutcome {
    counters.refused++
    this.#verdict = 'refuse'
    this.#reason = reason
    return 'refused'
  }

  #rewritten(fields: CompiledFields): Message {
    return this.isDeletion ? this.#rewrittenDeletion(fields) : rewrite(this, fields, topicOf(this, fields), false)
  }

  /** A deletion keeps its topic if the new one would come from the payload. */
  #rewrittenDeletion(fields: CompiledFields): Message {
    const topic = unlessDeleted(this, (scope) => topicOf(scope, fields))
    return rewrite(this, fields, topic ?? this.message.topic, true)
  }

  /**
   * Handles a deletion at a rule whose `when` reads the payload. The rule may or may not have applied to the retained
   * message, so the deletion goes on unchanged, and is also sent wherever the rule would have left a retained message.
   */
  #deleteCopies(rule: CompiledRule): StepOutcome {
    const original = this.message
    try {
      if (rule.set !== null) this.replace(this.#rewrittenDeletion(rule.set))
      if (rule.publish !== null) this.#publish(rule, rule.publish, true)
      if (this.message.topic !== original.topic && !rule.drop)
        this.#emit([{ message: this.message, rule: rule.name, ruleIndex: rule.index, item: MOVED_ITEM }])
    } finally {
      this.replace(original)
    }
    return 'applied'
  }

  /** Adds a rule's outputs. If some items fail, it adds the others before it throws. Above a limit, it adds none. */
  #publish(rule: CompiledRule, fields: CompiledFields, onlyDeletions: boolean): void {
    const deletes = this.isDeletion && fields.retain !== false
    if (onlyDeletions && !deletes) return
    const items = rule.forEach === null ? ONE_ITEM : (this.#read('forEach', rule.forEach) as Value[] | undefined)
    if (items === undefined) return
    this.#checkCount(items.length)
    const outputs: RuleOutput[] = []
    let failed: { fault: Fault; field: string; item: number; count: number } | null = null
    this.items = items
    for (let item = 0; item < items.length; item++) {
      this.index = item
      try {
        const message = rewrite(this, fields, topicOf(this, fields), deletes)
        this.spend(COST.output)
        outputs.push({ message, rule: rule.name, ruleIndex: rule.index, item })
      } catch (fault) {
        if (fault === NO_PAYLOAD) return
        if (rule.forEach === null || fault === OUT_OF_WORK || !(fault instanceof Fault)) throw fault
        failed ??= { fault, field: this.field, item, count: 0 }
        failed.count++
        this.spend(COST.fault)
      }
    }
    this.#emit(outputs)
    if (failed === null) return
    const { fault, field, item, count } = failed
    const others = count === 1 ? '' : ` and ${count - 1} more`
    this.field = field
    // The outputs are incomplete, so they cannot stand for a later message with the same value.
    this.#compared = null
    throw new Fault(`item ${item}${others}: ${fault.problem}`, fault.offset, fault.quoted)
  }

  /** Adds the one output of a built-in rule, whatever the tenant's own rules have used up. */
  #publishBuiltIn(rule: CompiledRule, fields: CompiledFields): void {
    const scope = new Scope(this.host, this.context, this.message)
    this.field = 'publish'
    const message = rewrite(scope, fields, topicOf(scope, fields), this.isDeletion)
    this.#outputs ??= []
    this.#outputs.push({ message, rule: rule.name, ruleIndex: rule.index, item: 0 })
  }

  #checkCount(added: number): void {
    if ((this.#outputs?.length ?? 0) + added <= RULE_LIMITS.outputsPerMessage) return
    this.field = 'publish'
    throw new Fault(`a message may have at most ${RULE_LIMITS.outputsPerMessage} outputs`)
  }

  #emit(outputs: RuleOutput[]): void {
    this.#checkCount(outputs.length)
    let bytes = 0
    for (const { message } of outputs)
      bytes += message.topic.length + message.properties.length + message.payload.length
    if (bytes > this.#outputBytesLeft) {
      this.field = 'publish'
      const { outputBytes, outputCopies } = RULE_LIMITS
      throw new Fault(`the outputs of a message may have ${outputBytes} bytes plus ${outputCopies} times its payload`)
    }
    this.#outputBytesLeft -= bytes
    if (this.#outputs === null) this.#outputs = outputs
    else this.#outputs.push(...outputs)
  }

  #reportWarnings(ruleIndex: number, counters: RuleCounters, warnings: readonly RuleWarning[]): void {
    counters.warnings++
    this.#warned ??= []
    this.#warned.push({ ruleIndex, warning: warnings[0]! })
    this.#step?.warnings.push(...warnings)
    this.warnings = null
  }

  #fail(rule: CompiledRule, counters: RuleCounters, thrown: unknown): StepOutcome {
    const { problem, offset, quoted } =
      thrown instanceof Fault ? thrown : new Fault('internal error', null, errorMessage(thrown))
    const failure: RuleFailure = {
      rule: rule.name,
      ruleIndex: rule.index,
      field: this.field,
      position: offset === null ? null : offset + 1,
      message: quoted === null ? problem : `${problem}: ${JSON.stringify(shortened(quoted, QUOTED_LENGTH_MAX))}`,
      redacted: problem,
    }
    this.spent += COST.fault
    counters.errors++
    counters.lastError = failure
    this.#failures ??= []
    this.#failures.push(failure)
    if (this.#step !== null) this.#step.failure = failure
    return 'failed'
  }
}

const ONE_ITEM: readonly Value[] = [null]
/** The item of a deletion that follows a `set`. No item of the same rule can have it, because of the limit on outputs. */
const MOVED_ITEM = RULE_LIMITS.outputsPerMessage - 1

function isDeletion({ message }: RuleOutput): boolean {
  return message.retain && message.payload.length === 0
}
