/** The row that rules add to the publish stage. Hot path for topics that have a rule (benchmark: `rules`). */
import { type CivilMs, civilNow } from '../../base/civil-time.ts'
import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Message } from '../../base/message.ts'
import type { MessageCheck, Move, Output, Problem, PublishContext, Router, RulesRow, Ruling } from '../../mqtt/index.ts'
import { ChangedState } from '../changed-state.ts'
import type { RuleContext, RuleFailure, RuleHost, RuleOutput, RuleResult, RuleSet } from '../contract.ts'
import { isBuiltInName } from '../sparkplug.ts'

const NO_OUTPUTS: readonly Output[] = []

/** The rules of one tenant. */
export interface RunningRules {
  readonly set: RuleSet
  /** Records when a rule failed, and the topic that was sent. */
  failed(failure: RuleFailure, topic: string): void
}

export function ruleHost(router: Pick<Router, 'topics'>, tenant: TenantId): RuleHost {
  return { tenant, topicProblem: (topic, rule) => router.topics.writeProblem(tenant, topic, isBuiltInName(rule)) }
}

/** The circumstances of the message that is being evaluated. Each is computed only if a rule reads it. */
class Circumstances implements RuleContext {
  user = ''
  connection: object | undefined
  readonly #clock: Clock
  readonly #states = new WeakMap<object, ChangedState>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get time(): CivilMs {
    return civilNow(this.#clock)
  }

  get nowMs(): number {
    return this.#clock.monotonic()
  }

  get changed(): ChangedState | null {
    if (this.connection === undefined) return null
    let state = this.#states.get(this.connection)
    if (state === undefined) this.#states.set(this.connection, (state = new ChangedState()))
    return state
  }
}

export class RulesStep implements RulesRow {
  readonly #rulesOf: (tenant: TenantId) => RunningRules | null
  readonly #clock: Clock
  readonly #current: Circumstances

  /** @param rulesOf returns null for a tenant without rules. Call `Topics.invalidate` when its results change. */
  constructor(rulesOf: (tenant: TenantId) => RunningRules | null, clock: Clock) {
    this.#rulesOf = rulesOf
    this.#clock = clock
    this.#current = new Circumstances(clock)
  }

  matches(tenant: TenantId, topic: string): boolean {
    return this.#rulesOf(tenant)?.set.matches(topic) ?? false
  }

  apply(tenant: TenantId, input: Message, { user = '', connection }: PublishContext, check: MessageCheck): Ruling {
    const rules = this.#rulesOf(tenant)!
    const current = this.#current
    current.user = user
    current.connection = connection
    const result = rules.set.evaluate(input, current)
    for (const failure of result.failures) rules.failed(failure, input.topic)
    const { verdict, changedKeys } = result
    const state = changedKeys === null ? null : current.changed
    current.connection = undefined
    const undo = state === null ? null : () => state.forget(changedKeys!)
    const message = verdict === 'pass' || verdict === 'set-aside' ? result.message : null
    const problem = message === null || message === input ? null : check(tenant, message, false)
    const refusal = problem === null ? result.reason : this.#blame(rules, input, result, problem)
    if (refusal !== null) return { message: null, outputs: NO_OUTPUTS, refusal, undo }
    if (result.outputs.length === 0) return { message, outputs: NO_OUTPUTS, refusal, undo }
    const outputs: Output[] = []
    for (const made of result.outputs) {
      const output = new CountedOutput(rules, made, input.topic)
      const why = check(tenant, output.message, output.isBuiltIn)
      if (why === null) {
        outputs.push(output)
        continue
      }
      output.failed(why)
      undo?.()
      const counters = rules.set.counters[made.ruleIndex]!
      counters.published--
      // The rule drops the message in favour of this output, so acknowledging it would lose both.
      if (verdict === 'drop' && made.rule === result.rule) {
        counters.dropped--
        counters.refused++
        return { message: null, outputs: NO_OUTPUTS, refusal: refusalBy(made.rule, why.why), undo }
      }
    }
    return { message, outputs, refusal, undo }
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
    const clock = this.#clock
    return rules.trace(input, { user, time: civilNow(clock), nowMs: clock.monotonic(), changed: null })
  }

  /**
   * Counts a changed message that the tenant may not publish against the rule that caused it, and returns the reason
   * for refusing it. That is the first rule to set RETAIN if RETAIN is the problem, and otherwise the last to change it.
   */
  #blame(rules: RunningRules, input: Message, result: RuleResult, { field, why }: Problem): string {
    const { steps } = this.#trace(rules.set, input, this.#current.user)
    const { counters, definitions } = rules.set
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
    for (const { ruleIndex } of result.outputs) counters[ruleIndex]!.published--
    return refusalBy(definitions[index]!.name, why)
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

function countMoved(counters: RuleSet['counters'], ruleIndexes: readonly number[]): void {
  for (const index of ruleIndexes) {
    counters[index]!.matched++
    counters[index]!.modified++
  }
}

function refusalBy(rule: string, why: string): string {
  return `Rule "${rule}" refused the message: ${why}`
}

/** @param why has no text from the message */
function countError(rules: RunningRules, ruleIndex: number, field: string, why: string, topic: string): void {
  const counters = rules.set.counters[ruleIndex]!
  const rule = rules.set.definitions[ruleIndex]!.name
  counters.errors++
  counters.lastError = { rule, ruleIndex, field, position: null, message: why, redacted: why }
  rules.failed(counters.lastError, topic)
}
