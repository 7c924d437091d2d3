/**
 * Follows a topic through the rules, for `flockmq explain`. It takes the steps of `evaluator.ts` in the same order, and
 * follows both branches where a condition reads more than the topic. It assumes that an action that reads the message succeeds.
 */
import type { CivilMs } from '../base/time/civil-time.ts'
import type { Message } from '../domain/message.ts'
import type { RuleEffect } from '../domain/rule-effects.ts'
import { topicMatches } from '../domain/topic.ts'
import type { Forecast, RuleHost } from './contract.ts'
import type { Expression } from './expression.ts'
import { type CompiledFields, topicOf } from './rewrite.ts'
import { Scope } from './scope.ts'
import type { Value } from './values.ts'
import { OUT_OF_WORK } from './work.ts'

/** The parts of a compiled rule that decide where a message goes. */
interface Rule {
  name: string
  filter: string
  enabled: boolean
  when: Expression | null
  changed: Expression | null
  require: Expression | null
  otherwise: CompiledFields | null
  set: CompiledFields | null
  forEach: Expression | null
  publish: CompiledFields | null
  drop: boolean
}

/** The result of an expression that reads more than the topic. */
const UNKNOWN = Symbol('unknown')
/** The result of an expression that fails for every message on the topic. */
const FAILS = Symbol('fails')
/** Each conditional move can double the topics. A move to a further topic is reported like one that depends on the message. */
const TOPICS_MAX = 32

/** Topics, each with true if it depends on the message whether it gets there. */
type Branches = Map<string, boolean>

/** @param empty a message that has nothing but the topic */
export function forecast(rules: readonly Rule[], host: RuleHost, empty: Message): Forecast {
  return new Walk(host, empty).run(rules)
}

class Walk {
  readonly #host: RuleHost
  readonly #empty: Message
  readonly #effects: RuleEffect[] = []
  readonly #seen = new Set<string>()
  readonly #setAside: Branches = new Map()
  readonly #copies: Branches = new Map()
  /** The topics that the message may have after the current rule. */
  #next: Branches = new Map()
  /** Shared by all expressions, so that a forecast costs no more than a message. */
  #spent = 0

  constructor(host: RuleHost, empty: Message) {
    this.#host = host
    this.#empty = empty
  }

  run(rules: readonly Rule[]): Forecast {
    add(this.#next, this.#empty.topic, false)
    for (const rule of rules) {
      const current = this.#next
      this.#next = new Map()
      for (const [topic, conditional] of current) {
        if (rule.enabled && topicMatches(rule.filter, topic)) this.#apply(rule, topic, conditional)
        else add(this.#next, topic, conditional)
      }
    }
    for (const [topic, conditional] of [...this.#setAside, ...this.#copies]) add(this.#next, topic, conditional)
    const destinations = [...this.#next].map(([topic, conditional]) => ({ topic, conditional }))
    return { effects: this.#effects, destinations }
  }

  #apply(rule: Rule, topic: string, isBranch: boolean): void {
    const applies = rule.when === null || this.#read(topic, rule.when)
    if (applies === false || applies === FAILS) return add(this.#next, topic, isBranch)
    const meets = rule.require === null || this.#read(topic, rule.require)
    const moved = rule.set === null ? topic : this.#topicOf(topic, rule.set)
    let conditional = isBranch || applies === UNKNOWN
    if (applies === UNKNOWN) add(this.#next, topic, isBranch || meets !== true || moved !== topic || rule.drop)
    const report = (action: RuleEffect['action'], to: string | typeof UNKNOWN = UNKNOWN, isPartial = false) =>
      void this.#effects.push({
        rule: rule.name,
        topic,
        action,
        to: to === UNKNOWN ? null : to,
        conditional: conditional || isPartial,
      })
    const refuse = () => {
      report('refuse')
      // A refusal also discards the copies that earlier rules have made.
      if (!conditional) this.#copies.clear()
      for (const copy of this.#copies.keys()) this.#copies.set(copy, true)
    }

    if (meets !== true) {
      conditional ||= meets === UNKNOWN
      const aside = rule.otherwise === null ? FAILS : this.#topicOf(topic, rule.otherwise)
      if (aside === FAILS) refuse()
      else report(aside === topic ? 'change' : 'move', aside === topic ? UNKNOWN : aside)
      if (typeof aside === 'string') add(this.#setAside, aside, conditional)
      if (meets !== UNKNOWN) return
    }
    if (moved === FAILS) return refuse()
    if (moved !== topic) report('move', moved)
    else if (rule.set !== null) report('change')

    let drops = rule.drop
    if (rule.publish !== null) {
      const copy = this.#topicOf(moved, rule.publish)
      const isPartial = rule.changed !== null || rule.forEach !== null
      // If a `publish` fails, its rule's `drop` makes the message a dead letter, but lets one at QoS 0 go on.
      if (copy === FAILS) [conditional, drops] = [conditional || drops, false]
      else report('copy', copy, isPartial)
      if (typeof copy === 'string') add(this.#copies, copy, conditional || isPartial)
    }
    if (drops) report('drop')
    else if (moved !== UNKNOWN) add(this.#next, moved, conditional)
  }

  #topicOf(topic: string | typeof UNKNOWN, fields: CompiledFields): string | typeof UNKNOWN | typeof FAILS {
    const result = this.#read(topic, (scope) => topicOf(scope, fields))
    if (typeof result !== 'string' || result === topic) return result
    if (this.#seen.size < TOPICS_MAX) this.#seen.add(result)
    return this.#seen.has(result) ? result : UNKNOWN
  }

  /** Evaluates an expression for an empty message, and discards the result if it has read anything but a known topic. */
  #read<Result extends Value>(
    topic: string | typeof UNKNOWN,
    expression: Expression<Result>,
  ): Result | typeof UNKNOWN | typeof FAILS {
    let isKnown = true
    const watched = <Fields extends object>(fields: Fields): Fields =>
      new Proxy(fields, {
        get(target, name) {
          isKnown &&= name === 'topic' && topic !== UNKNOWN
          return Reflect.get(target, name)
        },
      })
    const scope = new Scope(this.#host, watched({ user: '', time: 0 as CivilMs }), this.#empty)
    scope.message = watched({ ...this.#empty, topic: topic === UNKNOWN ? '' : topic })
    scope.items = watched([])
    Object.defineProperty(scope, 'index', { get: () => scope.items.length })
    scope.spent = this.#spent
    try {
      const result = expression(scope)
      return isKnown ? result : UNKNOWN
    } catch (fault) {
      return isKnown && fault !== OUT_OF_WORK ? FAILS : UNKNOWN
    } finally {
      this.#spent = scope.spent
    }
  }
}

function add(branches: Branches, topic: string, conditional: boolean): void {
  branches.set(topic, conditional && branches.get(topic) !== false)
}
