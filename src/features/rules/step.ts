/** The row that rules add to the publish stage. Hot path for topics that have a rule (benchmark: `rules`). */
import { createHash } from 'node:crypto'
import { type CivilMs, civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { MessageCheck, Move, Output, Problem, PublishContext, Router, RulesRow, Ruling } from '../../mqtt/index.ts'
import { NO_VALUE } from '../../retain/index.ts'
import type {
  RuleContext,
  RuleFailure,
  RuleHost,
  RuleOutput,
  RuleResult,
  RuleSet,
  RuleWarning,
} from '../../rules/contract.ts'
import { mayBeDeadLetter } from '../../rules/contract.ts'
import { isBuiltInName } from '../../rules/sparkplug.ts'
import type { ChangeFilter } from './change-filter.ts'
import { type DeadLetterStore, describeFailure, outputName, pendingDeadLetter } from './dead-letters.ts'
import type { Candidate } from './held-message.ts'

/** A part of every stored value. Release 0.4.0 left the records of input topics outdated, and its values lack this text. */
const VALUE_EPOCH = '+inputs'

const NO_OUTPUTS: readonly Output[] = []
/** The traits of an output. One without a trait has not reached all receivers of one that has it. */
const RELIABLE = 1
const RETAINED = 2

/** The rules of one tenant. */
export interface RunningRules {
  readonly set: RuleSet
  /** For each rule of `set`: why it does not run as written, or null. */
  readonly listed: readonly { broken: string | null }[]
  /** Identifies this state of the stored rules on every node. It differs even after an edit that restores an earlier one. */
  readonly version: string
  /** Records when a rule failed, and the topic that was sent. */
  failed(failure: RuleFailure, topic: string): void
  warned(ruleIndex: number, warning: RuleWarning, topic: string): void
}

export function ruleHost(router: Pick<Router, 'topics'>, tenant: TenantId): RuleHost {
  return { tenant, topicProblem: (topic, rule) => router.topics.writeProblem(tenant, topic, isBuiltInName(rule)) }
}

/** The circumstances of the message that is being evaluated. Each is computed only if a rule reads it. */
class Circumstances implements RuleContext {
  user = ''
  lacksDeadLetters = false
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get time(): CivilMs {
    return civilNow(this.#clock)
  }
}

export class RulesStep implements RulesRow {
  readonly #rulesOf: (tenant: TenantId) => RunningRules | null
  readonly #clock: Clock
  readonly #current: Circumstances
  readonly #changes: ChangeFilter
  readonly #deadLetters: DeadLetterStore

  /** @param rulesOf returns null for a tenant without rules. Call `Topics.invalidate` when its results change. */
  constructor(
    rulesOf: (tenant: TenantId) => RunningRules | null,
    changes: ChangeFilter,
    deadLetters: DeadLetterStore,
    clock: Clock,
  ) {
    this.#deadLetters = deadLetters
    this.#changes = changes
    this.#rulesOf = rulesOf
    this.#clock = clock
    this.#current = new Circumstances(clock)
  }

  matches(tenant: TenantId, topic: string): boolean {
    return this.#rulesOf(tenant)?.set.matches(topic) ?? false
  }

  apply(tenant: TenantId, input: Message, context: PublishContext, check: MessageCheck): Ruling {
    const rules = this.#rulesOf(tenant)!
    const current = this.#current
    current.user = context.user ?? ''
    current.lacksDeadLetters = context.isOnlyRetained === true || !this.#deadLetters.isEnabled
    const result = rules.set.evaluate(input, current)
    for (const failure of result.failures) rules.failed(failure, input.topic)
    for (const { ruleIndex, warning } of result.warnings) rules.warned(ruleIndex, warning, input.topic)
    const { verdict } = result
    if (result.reason !== null)
      return this.#refuse(tenant, input, context, result.reason, result.deadLetter ?? brokenRule(rules, result))
    const message = verdict === 'pass' || verdict === 'set-aside' ? result.message : null
    const problem = message === null || message === input ? null : check(tenant, message, false)
    if (problem !== null) {
      const blamed = this.#blame(rules, input, result, problem)
      return this.#refuse(tenant, input, context, refusalBy(blamed), blamed)
    }
    let failure = result.deadLetter
    if (context.diverted !== undefined && message?.topic !== input.topic) context.diverted(diversionOf(result, message))
    if (result.outputs.length + result.comparisons.length === 0 && failure === null)
      return { message, outputs: NO_OUTPUTS, refusal: null, hold: null }
    const outputs: Output[] = []
    const delivered = context.retried && new Set(context.retried.outputs)
    for (const made of result.outputs) {
      if (delivered?.has(outputName(made))) {
        uncount(rules.set, made)
        continue
      }
      const output = new CountedOutput(rules, made, input.topic)
      const why = check(tenant, output.message, output.isBuiltIn)
      if (why === null) {
        outputs.push(output)
        continue
      }
      output.failed(why)
      const counters = rules.set.counters[made.ruleIndex]!
      uncount(rules.set, made)
      // The rule drops the message in favour of this output, so acknowledging it would lose both.
      if (verdict !== 'drop' || made.rule !== result.rule || failure !== null) continue
      counters.dropped--
      failure = counters.lastError!
      if (this.#mayBeDeadLetter(input)) continue
      counters.refused++
      return this.#refuse(tenant, input, context, refusalBy(failure), failure)
    }
    // A dead letter whose retry achieves nothing stays as it is.
    if (failure !== null && delivered !== undefined && outputs.length === 0)
      return this.#refuse(tenant, input, context, '', failure)
    const deadLetter = failure ? pendingDeadLetter(this.#deadLetters, tenant, context, failure, outputs) : undefined
    // After a change of the rules, outputs without `changed` must not overtake those that are still held.
    if (result.comparisons.length === 0 && !this.#changes.isHolding(tenant, input))
      return { message, outputs, refusal: null, hold: null, deadLetter }
    const candidates = candidatesOf(tenant, rules, result, outputs)
    return { message, outputs, refusal: null, hold: this.#holder(tenant, candidates), deadLetter }
  }

  /** @param failure null if the message does not meet a `require` */
  #refuse(
    tenant: TenantId,
    input: Message,
    context: PublishContext,
    refusal: string,
    failure: RuleFailure | null,
  ): Ruling {
    const ruling: Ruling = { message: null, outputs: NO_OUTPUTS, refusal, hold: null }
    if (failure === null || !this.#mayBeDeadLetter(input)) return ruling
    if (context.retried !== undefined) return { ...ruling, refusal: describeFailure(failure, failure.redacted) }
    return { ...ruling, deadLetter: pendingDeadLetter(this.#deadLetters, tenant, context, failure, NO_OUTPUTS) }
  }

  #mayBeDeadLetter(input: Message): boolean {
    return mayBeDeadLetter(input, this.#current)
  }

  /** This is a separate method, so that {@link apply} allocates no closure context. */
  #holder(tenant: TenantId, candidates: readonly Candidate[]): Ruling['hold'] {
    return (held) => this.#changes.hold(tenant, held, candidates)
  }

  flushed(tenant: TenantId, publisher: string): Promise<void> | null {
    return this.#changes.flushed(tenant, publisher)
  }

  preview(tenant: TenantId, input: Message, user: string): Message[] {
    const { verdict, message, outputs } = this.#trace(this.#rulesOf(tenant)!.set, input, user).result
    const made = outputs.map((output) => output.message)
    return verdict === 'pass' || verdict === 'set-aside' ? [message, ...made] : made
  }

  move(tenant: TenantId, topic: string): Move | null {
    const set = this.#rulesOf(tenant)?.set
    const move = set?.move(topic, this.#current) ?? null
    return move && { topic: move.topic, count: countMoved.bind(null, set!.counters, move.ruleIndexes) }
  }

  #trace(rules: RuleSet, input: Message, user: string): ReturnType<RuleSet['trace']> {
    return rules.trace(input, { user, time: civilNow(this.#clock) })
  }

  /**
   * Counts a changed message that the tenant may not publish against the rule that caused it, and returns that
   * failure. The rule is the first to set RETAIN if RETAIN is the problem, and otherwise the last to change it.
   */
  #blame(rules: RunningRules, input: Message, result: RuleResult, { field, why }: Problem): RuleFailure {
    const { steps } = this.#trace(rules.set, input, this.#current.user)
    const { counters } = rules.set
    const found =
      field === 'retain'
        ? steps.findIndex(({ message }) => message?.retain === true)
        : steps.findLastIndex(({ message }) => message !== null)
    const index = Math.max(0, found)
    countError(
      rules,
      index,
      `${steps[index]!.outcome === 'set-aside' ? 'otherwise' : 'set'}.${field}`,
      why,
      input.topic,
    )
    counters[index]!.refused++
    for (const output of result.outputs) uncount(rules.set, output)
    return counters[index]!.lastError!
  }
}

class CountedOutput implements Output {
  readonly message: Message
  readonly rule: string
  readonly item: number
  readonly isBuiltIn: boolean
  readonly #rules: RunningRules
  readonly #index: number
  readonly #sentTopic: string

  constructor(rules: RunningRules, { message, rule, ruleIndex, item }: RuleOutput, sentTopic: string) {
    this.message = message
    this.rule = rule
    this.item = item
    this.isBuiltIn = rules.set.definitions[ruleIndex]!.builtIn === true
    this.#rules = rules
    this.#index = ruleIndex
    this.#sentTopic = sentTopic
  }

  failed({ field, why }: Problem): void {
    countError(this.#rules, this.#index, `publish.${field}`, why, this.#sentTopic)
  }
}

/** @param allowed those outputs of `result` that the tenant may publish */
function candidatesOf(
  tenant: TenantId,
  rules: RunningRules,
  result: RuleResult,
  allowed: readonly Output[],
): Candidate[] {
  return result.comparisons.map(({ ruleIndex, names, family, value, everyMs }) => {
    const rule = rules.set.definitions[ruleIndex]!.name
    const counters = rules.set.counters[ruleIndex]!
    const own = allowed.filter((output) => output.rule === rule)
    const hasAll = own.length === result.outputs.filter((output) => output.rule === rule).length
    const first = own[0]?.message
    return {
      rule,
      keys: names.map((name) => digest(tenant, name)),
      family: family && digest(tenant, family),
      value: value === null || !hasAll ? NO_VALUE : digest(rules.version + VALUE_EPOCH, value),
      traits: (first?.qos ? RELIABLE : 0) | (first?.retain ? RETAINED : 0),
      everyMs,
      hasOutputs: own.length > 0,
      count(isPublished) {
        if (isPublished) counters.published += own.length
        else counters.skipped++
      },
    }
  })
}

/** Returns 132 bits of a hash, so that a record's size does not depend on its topic or value. */
function digest(scope: string, text: string): string {
  return createHash('sha256').update(`${scope}\0${text}`).digest('base64url').slice(0, 22)
}

/** Takes an output that is not published out of its rule's counters. */
function uncount({ definitions, counters }: RuleSet, { ruleIndex }: RuleOutput): void {
  if (definitions[ruleIndex]!.changed === undefined) counters[ruleIndex]!.published--
}

function countMoved(counters: RuleSet['counters'], ruleIndexes: readonly number[]): void {
  for (const index of ruleIndexes) {
    counters[index]!.matched++
    counters[index]!.modified++
  }
}

function diversionOf({ rule, deadLetter }: RuleResult, message: Message | null): string {
  if (message !== null) return `The message rules moved the message to "${message.topic}".`
  return deadLetter === null
    ? `Message rule "${rule}" dropped the message.`
    : `Message rule "${rule}" failed, so the message is a dead letter.`
}

function refusalBy({ rule, redacted }: RuleFailure): string {
  return `Message rule "${rule}" refused the message: ${redacted}`
}

/** Returns a failure if the message was refused by the stand-in of a broken rule. */
function brokenRule({ set, listed }: RunningRules, { rule }: RuleResult): RuleFailure | null {
  const ruleIndex = set.definitions.findIndex(({ name }) => name === rule)
  const why = listed[ruleIndex]?.broken ?? null
  return why === null ? null : { rule: rule!, ruleIndex, field: '', position: null, message: why, redacted: why }
}

/** @param why has no text from the message */
function countError(rules: RunningRules, ruleIndex: number, field: string, why: string, topic: string): void {
  const counters = rules.set.counters[ruleIndex]!
  const rule = rules.set.definitions[ruleIndex]!.name
  counters.errors++
  counters.lastError = { rule, ruleIndex, field, position: null, message: why, redacted: why }
  rules.failed(counters.lastError, topic)
}
