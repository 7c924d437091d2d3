import type { QoS } from '../../domain/message.ts'
import { hasWildcard, isShared, parseSharedFilter, topicMatches } from '../../domain/topic.ts'
import type { Permissions } from '../../plugin/contract.ts'
import { filterCovers, filtersOverlap } from '../filter-subset.ts'
import { deniesDelay, deniesStream, isDelayRule, isStreamRule, overlapsInGroup } from '../prefix-rules.ts'

/** The bits of {@link Rule.access}. They are the values that mosquitto-go-auth binds to `$2`. */
export const ACCESS = { read: 1, write: 2, subscribe: 4 } as const

export interface Rule {
  allow: boolean
  access: number
  /** A bit for each QoS that the rule applies to. */
  qos: number
  /** The retain flag of the publishes that the rule applies to, or null for both. */
  retain: boolean | null
  filter: string
  /** True for EMQX's `eq`: the rule applies only to this very filter. */
  exact: boolean
  /** If not null, the rule applies only to the shared subscriptions of this group, or of any group for `+`. */
  group: string | null
  /** Describes what looks mistyped in the row's topic. */
  warning: string | null
}

/**
 * One client's rules, as EMQX and mosquitto-go-auth evaluate them: the first rule that covers the whole topic or filter decides.
 * Unlike in `acl.ts`, a deny rule that only overlaps a filter does not refuse the subscription. Its topics are withheld.
 */
export class RulePermissions implements Permissions {
  readonly all = false
  readonly atHand = true
  readonly filtersDeliveries: boolean
  readonly #rules: readonly Rule[]
  readonly #allowByDefault: boolean

  constructor(rules: readonly Rule[], allowByDefault: boolean) {
    this.#rules = rules
    this.#allowByDefault = allowByDefault
    this.filtersDeliveries = rules.some(({ allow, access }) =>
      allow ? access & ACCESS.subscribe && !(access & ACCESS.read) : access & ACCESS.read,
    )
  }

  get warnings(): string[] {
    return this.#rules.flatMap(({ warning }) => warning ?? [])
  }

  publish(topic: string, qos: QoS, retain: boolean): boolean {
    for (const rule of this.#rules) {
      if (!appliesToPublish(rule, qos, retain)) continue
      if (rule.exact ? rule.filter === topic : topicMatches(rule.filter, topic)) return rule.allow
    }
    return this.#byDefault(topic)
  }

  delay(topic: string, qos: QoS, retain: boolean): boolean {
    const rules = this.#rules.filter((rule) => isDelayRule(rule) && appliesToPublish(rule, qos, retain))
    return !deniesDelay(rules, topic)
  }

  subscribe(subscription: string, qos: QoS): boolean {
    const shared = isShared(subscription) ? parseSharedFilter(subscription) : null
    const filter = shared?.filter ?? subscription
    /** True after a rule that allows a part of the filter to another group only. */
    let isOpenToOthers = false
    for (const rule of this.#rules) {
      if (!applies(rule, ACCESS.subscribe, qos)) continue
      if (rule.group !== null) {
        if (shared === null) continue
        if (rule.group !== '+' && rule.group !== shared.group) {
          isOpenToOthers ||= rule.allow && filtersOverlap(rule.filter, filter)
          continue
        }
      }
      if (covers(rule, filter)) return rule.allow
      if (rule.allow || rule.exact) continue
      // `receive` cannot tell groups apart. It could not withhold these topics, so the subscription is refused.
      if (rule.group !== null && overlapsInGroup(rule.filter, filter)) return false
      if (isOpenToOthers && filtersOverlap(rule.filter, filter)) return false
    }
    return this.#byDefault(filter)
  }

  /** Each record is checked with {@link receive}, so it is enough that a part of the filter is allowed outside any group. */
  replay(stream: string, filter: string | null, qos: QoS): boolean {
    const rules = this.#rules.filter(
      (rule) => rule.group === null && applies(rule, ACCESS.subscribe | ACCESS.read, qos),
    )
    if (deniesStream(rules, stream, filter)) return false
    const wanted = filter ?? '#'
    for (const rule of rules) {
      if (!(rule.access & ACCESS.subscribe) || isStreamRule(rule)) continue
      if (!rule.allow && covers(rule, wanted)) return false
      // Without a filter, a replay also covers topics that begin with `$`.
      if (rule.allow && (filter === null || filtersOverlap(rule.filter, filter))) return true
    }
    return this.#byDefault(wanted)
  }

  /** mosquitto-go-auth grants receiving and subscribing separately. A replay must not reveal a topic that lacks either. */
  receive(topic: string, isShared = false): boolean {
    return this.#allows(ACCESS.read, topic, isShared) && this.#allows(ACCESS.subscribe, topic, isShared)
  }

  /** A rule's QoS is that of the subscription, which is unknown here. A topic is withheld if it is denied at every QoS. */
  #allows(access: number, topic: string, isShared: boolean): boolean {
    let undecided = 0b111
    for (const rule of this.#rules) {
      if (!(rule.access & access) || !(rule.qos & undecided)) continue
      if (rule.group !== null && !(rule.allow && isShared)) continue
      // This rule forbids one way to subscribe, not the topics themselves.
      if (!rule.allow && rule.exact && hasWildcard(rule.filter)) continue
      if (!topicMatches(rule.filter, topic)) continue
      if (rule.allow) return true
      undecided &= ~rule.qos
      if (undecided === 0) return false
    }
    return this.#byDefault(topic)
  }

  #byDefault(topic: string): boolean {
    return this.#allowByDefault && !topic.startsWith('$')
  }
}

function applies(rule: Rule, access: number, qos: QoS): boolean {
  return (rule.access & access) !== 0 && (rule.qos & (1 << qos)) !== 0
}

function appliesToPublish(rule: Rule, qos: QoS, retain: boolean): boolean {
  return applies(rule, ACCESS.write, qos) && rule.retain !== !retain && rule.group === null
}

function covers(rule: Rule, filter: string): boolean {
  return rule.exact ? rule.filter === filter : filterCovers(rule.filter, filter)
}
