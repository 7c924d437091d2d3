/**
 * Evaluates the ACL rules that name a feature's prefix, for all providers. Such a request is authorized by its inner topic, and
 * these rules can only forbid it in addition. No other rule counts here, so that a final `deny #` or a default of deny does not
 * keep a client from replaying or delaying the topics that it may use.
 */
import { parseSharedFilter, topicMatches } from '../domain/topic.ts'
import { filterCovers, filtersOverlap } from './filter-subset.ts'

interface PrefixRule {
  allow: boolean
  filter: string
}

/** Whether the rules that begin with `$stream/` deny a replay. */
export function deniesStream(rules: readonly PrefixRule[], stream: string, filter: string | null): boolean {
  const wanted = `$stream/${stream}/${filter ?? '#'}`
  const first = rules.find(
    (rule) => isStreamRule(rule) && (rule.allow ? filterCovers : filtersOverlap)(replaysOf(rule), wanted),
  )
  return first?.allow === false
}

export function isStreamRule({ filter }: PrefixRule): boolean {
  return filter.startsWith('$stream/')
}

/** Reads a rule as a subscription is read: `$stream/NAME` is the whole stream. A denial applies to every start. */
export function replaysOf({ allow, filter }: PrefixRule): string {
  const [, level = '', ...inner] = filter.split('/')
  if (level === '#') return filter
  return `$stream/${allow ? level : level.split('@', 1)[0]}/${inner.length === 0 ? '#' : inner.join('/')}`
}

/** Whether the rules that begin with `$delayed/` deny a publish to `topic`, which has the form `$delayed/SECONDS/TOPIC`. */
export function deniesDelay(rules: readonly PrefixRule[], topic: string): boolean {
  for (const rule of rules) {
    if (isDelayRule(rule) && topicMatches(rule.filter, topic)) return !rule.allow
  }
  return false
}

export function isDelayRule({ filter }: PrefixRule): boolean {
  return filter.startsWith('$delayed/')
}

/** Whether a deny rule for `$share/GROUP/FILTER` or `$oshare/GROUP/FILTER` overlaps a shared subscription. */
export function deniesGroup(rules: readonly PrefixRule[], group: string, filter: string): boolean {
  return rules.some((rule) => {
    const denied = rule.allow ? null : parseSharedFilter(rule.filter)
    return denied?.group === group && overlapsInGroup(denied.filter, filter)
  })
}

/** After a group's name, a leading wildcard is not the first level of the rule, so it also matches `$`. */
export function overlapsInGroup(ruleFilter: string, filter: string): boolean {
  return filtersOverlap(`_/${ruleFilter}`, `_/${filter}`)
}
