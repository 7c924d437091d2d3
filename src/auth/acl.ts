import { hasWildcard, isShared, parseSharedFilter, topicMatches } from '../base/topic.ts'
import type { AclSubject, TopicTemplate } from './acl-template.ts'
import { filterCovers, filtersOverlap } from './filter-subset.ts'
import { globMatches } from './glob.ts'

/**
 * An ordered list of topic rules. The first rule that matches the client and the topic wins; if none does, `byDefault`
 * applies.
 *
 * A subscription is treated as the set of all topics that its filter matches. It is allowed only if an allow pattern
 * covers that whole set before any deny pattern overlaps it. A client may therefore receive every message of an allowed
 * subscription.
 */
export interface Acl {
  byDefault: 'allow' | 'deny'
  rules: readonly AclRule[]
}

export interface AclRule {
  effect: 'allow' | 'deny'
  action: 'publish' | 'subscribe' | 'both'
  /**
   * The user names that the ACL rule applies to, as glob patterns with `*`. Null matches every user. Anonymous clients
   * have the user name ''.
   */
  users: readonly string[] | null
  tenants: readonly string[] | null
  clients: readonly string[] | null
  topics: readonly TopicTemplate[]
}

interface Entry {
  /** The position of the rule in the ACL. The first matching rule wins. */
  order: number
  allow: boolean
  filter: string
}

/** Indexes ACL rules by user name, so that an ACL with thousands of per-user rules stays cheap to evaluate. */
export class AclIndex {
  readonly #byDefault: boolean
  readonly #ofUser = new Map<string, number[]>()
  readonly #ofAny: number[] = []
  readonly #rules: readonly AclRule[]

  constructor(acl: Acl) {
    this.#byDefault = acl.byDefault === 'allow'
    this.#rules = acl.rules
    for (const [order, rule] of acl.rules.entries()) {
      if (rule.users === null || rule.users.some((user) => user.includes('*'))) {
        this.#ofAny.push(order)
        continue
      }
      for (const user of new Set(rule.users)) {
        const orders = this.#ofUser.get(user)
        if (orders) orders.push(order)
        else this.#ofUser.set(user, [order])
      }
    }
  }

  /**
   * Compiles the ACL of one client. `shared` is true if the result is the same for all clients of this user and tenant.
   */
  compile(subject: AclSubject): { acl: ClientAcl; shared: boolean } {
    const publish: Entry[] = []
    const subscribe: Entry[] = []
    let shared = true
    for (const order of this.#candidates(subject.user)) {
      const rule = this.#rules[order]!
      if (!matchesAny(rule.tenants, subject.tenant) || !matchesAny(rule.users, subject.user)) continue
      if (rule.clients !== null || rule.topics.some((topic) => topic.usesClientId)) shared = false
      if (!matchesAny(rule.clients, subject.clientId)) continue
      for (const topic of rule.topics) {
        const filter = topic.fill(subject, rule.effect)
        if (filter === null) continue
        const entry = { order, allow: rule.effect === 'allow', filter }
        if (rule.action !== 'subscribe') publish.push(entry)
        if (rule.action !== 'publish') subscribe.push(entry)
      }
    }
    return { acl: new ClientAcl(publish, subscribe, this.#byDefault), shared }
  }

  #candidates(user: string): readonly number[] {
    const own = this.#ofUser.get(user)
    return own === undefined ? this.#ofAny : [...this.#ofAny, ...own].sort((a, b) => a - b)
  }
}

/** The ACL rules that apply to one client, with the placeholders in their topic patterns filled in. */
export class ClientAcl {
  readonly #publish: Decisions
  readonly #subscribe: Decisions

  constructor(publish: readonly Entry[], subscribe: readonly Entry[], byDefault: boolean) {
    this.#publish = new Decisions(publish, byDefault)
    this.#subscribe = new Decisions(subscribe, byDefault)
  }

  publish(topic: string): boolean {
    return this.#publish.decide(topic)
  }

  receive(topic: string): boolean {
    return this.#subscribe.decide(topic)
  }

  /** A shared subscription is authorized by the topic filter that follows its share name. */
  subscribe(filter: string): boolean {
    if (!isShared(filter)) return this.#subscribe.decideFilter(filter)
    const shared = parseSharedFilter(filter)
    return shared !== null && this.#subscribe.decideFilter(shared.filter)
  }
}

/**
 * The ACL rules for one action (publish or subscribe). Hot path: a PUBLISH costs one map lookup for an exact rule, plus
 * a match against the wildcard rules that precede it. That takes 0.6 us with 20 patterns
 * (`bench/micro/permissions.ts`).
 */
class Decisions {
  /** For each topic filter without wildcards, the first ACL rule that names it. */
  readonly #literals = new Map<string, Entry>()
  readonly #patterns: Entry[] = []
  readonly #inOrder: readonly Entry[]
  readonly #byDefault: boolean

  constructor(entries: readonly Entry[], byDefault: boolean) {
    this.#inOrder = entries
    this.#byDefault = byDefault
    for (const entry of entries) {
      if (hasWildcard(entry.filter)) this.#patterns.push(entry)
      else if (!this.#literals.has(entry.filter)) this.#literals.set(entry.filter, entry)
    }
  }

  decide(topic: string): boolean {
    const literal = this.#literals.get(topic)
    const before = literal === undefined ? Number.MAX_SAFE_INTEGER : literal.order
    for (let i = 0; i < this.#patterns.length; i++) {
      const entry = this.#patterns[i]!
      if (entry.order > before) break
      if (topicMatches(entry.filter, maskDollar(entry, topic))) return entry.allow
    }
    return literal === undefined ? this.#byDefault : literal.allow
  }

  decideFilter(filter: string): boolean {
    if (!hasWildcard(filter)) return this.decide(filter)
    for (const entry of this.#inOrder) {
      if (entry.allow) {
        if (filterCovers(entry.filter, filter)) return true
      } else if (filtersOverlap(entry.filter, maskDollar(entry, filter))) {
        return false
      }
    }
    return this.#byDefault
  }
}

/**
 * Returns the topic to match against an ACL rule, with its leading `$` replaced if the rule is a wildcard deny.
 * Normally a leading wildcard does not match topics that begin with `$` [MQTT-4.7.2-1]. That is right for allow rules,
 * but a rule that denies `#` is meant to deny everything.
 */
function maskDollar(entry: Entry, topicOrFilter: string): string {
  if (entry.allow || topicOrFilter.charCodeAt(0) !== 0x24) return topicOrFilter
  const first = entry.filter.charCodeAt(0)
  return first === 0x23 || first === 0x2b ? `_${topicOrFilter.slice(1)}` : topicOrFilter
}

function matchesAny(patterns: readonly string[] | null, text: string): boolean {
  return patterns === null || patterns.some((pattern) => globMatches(pattern, text))
}
