import type { MetricSink } from '../../base/metrics.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { LastRuleError, LocalRule } from '../../rpc/generated/rules.ts'
import type { RuleCounters, RuleSet } from '../../rules/contract.ts'
import type { RunningRules } from './step.ts'

/** The name of each counter in the API and in RPC, with its name in the evaluator. */
const COUNTERS = {
  matched: 'matched',
  skipped: 'skipped',
  changed: 'modified',
  outputs: 'published',
  dropped: 'dropped',
  setAside: 'setAside',
  refused: 'refused',
  errors: 'errors',
  warnings: 'warnings',
} as const satisfies Record<string, keyof RuleCounters>

export type Counts = Record<keyof typeof COUNTERS, number>

const NAMES = Object.keys(COUNTERS) as (keyof Counts)[]
/** Maximum characters kept of the topic and the message of an error. */
const ERROR_LENGTH_MAX = 512

interface Tracked {
  /** The definition as JSON, without `enabled`. */
  definition: string
  counters: RuleCounters
  lastError: LastRuleError | null
  lastWarning: LastRuleError | null
}

export function sumOf(all: readonly Counts[]): Counts {
  return Object.fromEntries(NAMES.map((name) => [name, all.reduce((sum, each) => sum + each[name], 0)])) as Counts
}

function countsOf({ counters }: Tracked): Counts {
  return Object.fromEntries(NAMES.map((name) => [name, counters[COUNTERS[name]]])) as Counts
}

/** The counters and last errors of the rules in this process. A rule keeps them until its own definition changes, also while it is disabled. */
export class RuleStatistics {
  readonly #clock: Clock
  readonly #tenants = new Map<string, Map<string, Tracked>>()
  /** The counts of rules that were changed or deleted. They stay in the metrics, whose counters must not fall. */
  #retired = sumOf([])

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Tracks a tenant's newly compiled rules. Returns the functions that record their errors and warnings. */
  attach(tenant: string, set: RuleSet): Pick<RunningRules, 'failed' | 'warned'> {
    const before = this.#tenants.get(tenant)
    const rules = set.definitions.map((rule, index): [string, Tracked] => {
      const definition = JSON.stringify({ ...rule, enabled: undefined })
      const kept = before?.get(rule.name)
      if (kept?.definition !== definition)
        return [rule.name, { definition, counters: set.counters[index]!, lastError: null, lastWarning: null }]
      before!.delete(rule.name)
      set.counters[index] = kept.counters
      return [rule.name, kept]
    })
    this.detach(tenant)
    this.#tenants.set(tenant, new Map(rules))
    return {
      failed: ({ ruleIndex, field, message, redacted }, topic) => {
        rules[ruleIndex]![1].lastError = { timeMs: civilNow(this.#clock), topic, field, message, redacted }
      },
      warned: (ruleIndex, { field, message }, topic) => {
        rules[ruleIndex]![1].lastWarning = { timeMs: civilNow(this.#clock), topic, field, message, redacted: message }
      },
    }
  }

  detach(tenant: string): void {
    const rules = [...(this.#tenants.get(tenant)?.values() ?? [])]
    this.#retired = sumOf([this.#retired, ...rules.map(countsOf)])
    this.#tenants.delete(tenant)
  }

  has(tenant: string): boolean {
    return this.#tenants.has(tenant)
  }

  of(tenant: string): LocalRule[] {
    const cut = (text: string) => text.slice(0, ERROR_LENGTH_MAX).replace(/\p{Cs}/gu, '')
    const shown = (error: LastRuleError | null) =>
      error && { ...error, topic: cut(error.topic), message: cut(error.message) }
    return [...(this.#tenants.get(tenant) ?? [])].map(([name, tracked]) => {
      return {
        name,
        ...countsOf(tracked),
        lastError: shown(tracked.lastError),
        lastWarning: shown(tracked.lastWarning),
      }
    })
  }

  /** Reports totals over all tenants and rules, because tenants choose the names and could create any number of series. */
  collect(sink: MetricSink): void {
    const total = { ...this.#retired }
    for (const rules of this.#tenants.values()) {
      for (const { counters } of rules.values()) for (const name of NAMES) total[name] += counters[COUNTERS[name]]
    }
    const { matched, outputs, errors, warnings, skipped, changed, dropped, setAside, refused } = total
    sink.counter(
      'flockmq_rule_matches_total',
      "Messages that matched a message rule's filter, once for each rule",
      matched,
    )
    for (const [result, count] of Object.entries({ skipped, changed, dropped, set_aside: setAside, refused })) {
      sink.counter('flockmq_rule_results_total', 'What message rules did with the messages that they matched', count, {
        result,
      })
    }
    sink.counter('flockmq_rule_outputs_total', 'Messages that message rules published', outputs)
    sink.counter('flockmq_rule_errors_total', 'Times that a message rule could not be evaluated', errors)
    sink.counter(
      'flockmq_rule_warnings_total',
      'Times that a message rule had a doubtful result, as from comparing text with a number',
      warnings,
    )
  }
}
