import { globMatches } from '../base/text/glob.ts'
import { hasWildcard, isShared, parseSharedFilter, topicMatches } from '../domain/topic.ts'
import type { AclSubject, TopicTemplate } from './acl-template.ts'
import { filterCovers, filtersOverlap } from './filter-subset.ts'
import { deniesDelay, deniesGroup, deniesStream, isStreamRule } from './prefix-rules.ts'

/**
 * An ordered list of topic rules. The first rule that matches the client and the topic wins; if none does, `byDefault`
 * applies.
 *
 * A subscription is treated as the set of all topics that its filter matches. It is fully allowed if an allow pattern
 * covers that whole set before any deny pattern overlaps it.
 */
export interface Acl {
  byDefault: 'allow' | 'deny'
  rules: readonly AclRule[]
  /**
   * What happens to a subscription that is only partly allowed. `refuse`, the default, denies it. `filter` grants it
   * and delivers only the allowed topics.
   */
  partialSubscriptions?: 'refuse' | 'filter'
  names?: AclNames
}

/** How explanations refer to an ACL that consists of roles. */
interface AclNames {
  /** Such as `role "viewer"`. */
  whole: string
  /** For each rule, such as `rule 2 of role "viewer"`. */
  rules: readonly string[]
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

/** The options that control how a client's ACL rules are evaluated. */
export interface AclMode {
  allowByDefault: boolean
  /**
   * How much of a topic filter the ACL must allow for a subscription to be granted.
   * - `full`: every topic that the filter matches.
   * - `partial`: at least one such topic.
   * - `any`: none, unless it is a shared subscription, which needs at least one.
   *
   * With `partial` and `any`, each delivered message must be checked against the ACL.
   */
  subscriptions: 'full' | 'partial' | 'any'
  /** Whether a deny rule that starts with a wildcard also matches topics that start with `$`. */
  denyMatchesDollar: boolean
  /** Whether a client whose will is denied connects without it, instead of being refused. */
  dropsDeniedWill: boolean
  names?: AclNames | undefined
}

export interface AclEntry {
  /** The position of the rule in the ACL. The first matching rule wins. */
  order: number
  allow: boolean
  filter: string
}

/** Maximum characters that placeholders expand to in one client's ACL. A long client id could otherwise fill the heap. */
const SUBSTITUTED_CHARS_MAX = 16 * 1024 * 1024
/** Replaces the names beyond that limit. With empty names, an allow pattern matches nothing and a deny pattern any name. */
const NO_NAMES: AclSubject = { tenant: '', user: '', clientId: '' }

/** An explanation quotes at most this many patterns, and this many characters of each. */
const QUOTED_PATTERNS_MAX = 3
const QUOTED_CHARS_MAX = 200

/** Indexes ACL rules by user name, so that an ACL with thousands of per-user rules stays cheap to evaluate. */
export class AclIndex {
  readonly #mode: AclMode
  readonly #ofUser = new Map<string, number[]>()
  readonly #ofAny: number[] = []
  readonly #rules: readonly AclRule[]

  constructor(acl: Acl) {
    this.#mode = {
      allowByDefault: acl.byDefault === 'allow',
      subscriptions: acl.partialSubscriptions === 'filter' ? 'partial' : 'full',
      denyMatchesDollar: true,
      dropsDeniedWill: false,
      names: acl.names,
    }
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
    const publish: AclEntry[] = []
    const subscribe: AclEntry[] = []
    const longestName = Math.max(subject.clientId.length, subject.user.length, subject.tenant.length)
    let substituted = 0
    let shared = true
    for (const order of this.#candidates(subject.user)) {
      const rule = this.#rules[order]!
      if (!matchesAny(rule.tenants, subject.tenant) || !matchesAny(rule.users, subject.user)) continue
      if (rule.clients !== null || rule.topics.some((topic) => topic.usesClientId)) shared = false
      if (!matchesAny(rule.clients, subject.clientId)) continue
      for (const topic of rule.topics) {
        substituted += topic.placeholders * longestName
        if (substituted > SUBSTITUTED_CHARS_MAX) shared = false
        const filter = topic.fill(substituted > SUBSTITUTED_CHARS_MAX ? NO_NAMES : subject, rule.effect)
        if (filter === null) continue
        const entry = { order, allow: rule.effect === 'allow', filter }
        if (rule.action !== 'subscribe') publish.push(entry)
        if (rule.action !== 'publish') subscribe.push(entry)
      }
    }
    return { acl: new ClientAcl(publish, subscribe, this.#mode), shared }
  }

  #candidates(user: string): readonly number[] {
    const own = this.#ofUser.get(user)
    return own === undefined ? this.#ofAny : [...this.#ofAny, ...own].sort((a, b) => a - b)
  }
}

/** The decisions that a connection needs from its ACL. */
export type TopicAccess = Pick<ClientAcl, keyof ClientAcl>

/** The ACL rules that apply to one client, with the placeholders in their topic patterns filled in. */
export class ClientAcl {
  readonly dropsDeniedWill: boolean
  readonly #publish: Decisions
  readonly #subscribe: Decisions
  readonly #grants: AclMode['subscriptions']
  readonly #names: AclNames | undefined

  constructor(publish: readonly AclEntry[], subscribe: readonly AclEntry[], mode: AclMode) {
    this.#publish = new Decisions(publish, mode)
    this.#subscribe = new Decisions(subscribe, mode)
    this.#grants = mode.subscriptions
    this.#names = mode.names
    this.dropsDeniedWill = mode.dropsDeniedWill
  }

  /**
   * True if each delivery must be checked with {@link receive}, because the client may be granted subscriptions that
   * also match denied topics.
   */
  get filtersDeliveries(): boolean {
    return this.#grants !== 'full'
  }

  publish(topic: string): boolean {
    return this.#publish.decide(topic)
  }

  /** Returns whether the client may publish to `$delayed/SECONDS/TOPIC`, given that it may publish to TOPIC. */
  delay(topic: string): boolean {
    return !deniesDelay(this.#publish.inOrder, topic)
  }

  receive(topic: string): boolean {
    return this.#subscribe.decide(topic)
  }

  /** Names the ACL entry by which {@link receive} denies a topic. */
  whyWithheld(topic: string): string {
    const quote = ({ filter }: AclEntry) =>
      filter.length > QUOTED_CHARS_MAX ? `${filter.slice(0, QUOTED_CHARS_MAX)}...` : filter
    const entry = this.#subscribe.find(topic)
    if (entry !== undefined) return `${this.#names?.rules[entry.order] ?? 'an ACL entry'} denies ${quote(entry)}`
    const allowed = this.#subscribe.inOrder.filter(({ allow }) => allow)
    const quoted = allowed.slice(0, QUOTED_PATTERNS_MAX).map(quote).join(', ')
    const more = allowed.length > QUOTED_PATTERNS_MAX ? ` and ${allowed.length - QUOTED_PATTERNS_MAX} more` : ''
    return `no ACL entry of ${this.#names?.whole ?? 'the client'} allows it${quoted && ` (allowed: ${quoted}${more})`}`
  }

  /**
   * Returns whether the client may subscribe to the filter. For a shared subscription, the filter after the share name
   * is checked. A shared subscription is always refused if all its topics are denied, because the client would take
   * messages from the other members only to drop them.
   */
  subscribe(filter: string): boolean {
    if (!isShared(filter)) return this.#grants === 'any' || this.#grantsFilter(filter)
    const shared = parseSharedFilter(filter)
    if (shared === null || deniesGroup(this.#subscribe.inOrder, shared.group, shared.filter)) return false
    return this.#grantsFilter(shared.filter)
  }

  /**
   * Returns whether the client may replay a stream. Each record is checked with {@link receive}, so it is enough that a
   * part of the filter is allowed, whatever the mode.
   */
  replay(stream: string, filter: string | null): boolean {
    const entries = this.#subscribe.inOrder
    if (deniesStream(entries, stream, filter)) return false
    if (this.#grants === 'any' || this.#subscribe.mayAllowPart(filter ?? '#')) return true
    // Without a filter, a replay also covers topics that begin with `$`.
    return (
      filter === null && entries.some((entry) => entry.allow && entry.filter.startsWith('$') && !isStreamRule(entry))
    )
  }

  #grantsFilter(filter: string): boolean {
    return this.#grants === 'full' ? this.#subscribe.decideFilter(filter) : this.#subscribe.mayAllowPart(filter)
  }
}

/**
 * The ACL rules for one action (publish or subscribe). Hot path: a PUBLISH costs one map lookup for an exact rule, plus
 * a match against the wildcard rules that precede it. That takes 0.6 us with 20 patterns
 * (`bench/micro/permissions.ts`).
 */
class Decisions {
  readonly inOrder: readonly AclEntry[]
  /** Maps each exact topic (one without wildcards) in the ACL to the first rule for that topic. */
  readonly #literals = new Map<string, AclEntry>()
  readonly #patterns: AclEntry[] = []
  readonly #byDefault: boolean
  readonly #denyMatchesDollar: boolean

  constructor(entries: readonly AclEntry[], mode: AclMode) {
    this.inOrder = entries
    this.#byDefault = mode.allowByDefault
    this.#denyMatchesDollar = mode.denyMatchesDollar
    for (const entry of entries) {
      if (hasWildcard(entry.filter)) this.#patterns.push(entry)
      else if (!this.#literals.has(entry.filter)) this.#literals.set(entry.filter, entry)
    }
  }

  decide(topic: string): boolean {
    return this.find(topic)?.allow ?? this.#byDefault
  }

  /** Returns the first rule that matches the topic. */
  find(topic: string): AclEntry | undefined {
    const literal = this.#literals.get(topic)
    const before = literal === undefined ? Number.MAX_SAFE_INTEGER : literal.order
    for (let i = 0; i < this.#patterns.length; i++) {
      const entry = this.#patterns[i]!
      if (entry.order > before) break
      if (topicMatches(entry.filter, this.#maskDollar(entry, topic))) return entry
    }
    return literal
  }

  decideFilter(filter: string): boolean {
    if (!hasWildcard(filter)) return this.decide(filter)
    for (const entry of this.inOrder) {
      if (entry.allow) {
        if (filterCovers(entry.filter, filter)) return true
      } else if (filtersOverlap(entry.filter, this.#maskDollar(entry, filter))) {
        return false
      }
    }
    return this.#byDefault
  }

  /**
   * Returns false if the ACL certainly denies every topic that the filter matches. Deny rules are tested one at a time,
   * so the result can be true even though several of them together deny the whole filter. That is harmless, because
   * each delivery is checked too.
   */
  mayAllowPart(filter: string): boolean {
    if (!hasWildcard(filter)) return this.decide(filter)
    for (const entry of this.inOrder) {
      if (entry.allow) {
        if (filtersOverlap(entry.filter, filter)) return true
      } else if (filterCovers(entry.filter, this.#maskDollar(entry, filter))) {
        return false
      }
    }
    return this.#byDefault
  }

  /**
   * Returns the topic to match against an ACL rule, with its leading `$` replaced if the rule is a wildcard deny.
   * Normally a leading wildcard does not match topics that begin with `$` [MQTT-4.7.2-1]. That is right for allow rules,
   * but a rule that denies `#` is meant to deny everything.
   */
  #maskDollar(entry: AclEntry, topicOrFilter: string): string {
    if (entry.allow || topicOrFilter.charCodeAt(0) !== 0x24 || !this.#denyMatchesDollar) return topicOrFilter
    const first = entry.filter.charCodeAt(0)
    return first === 0x23 || first === 0x2b ? `_${topicOrFilter.slice(1)}` : topicOrFilter
  }
}

function matchesAny(patterns: readonly string[] | null, text: string): boolean {
  return patterns === null || patterns.some((pattern) => globMatches(pattern, text))
}
