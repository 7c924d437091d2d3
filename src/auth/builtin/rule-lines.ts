/** The text form of a role's rules, as in `allow publish sensors/%u/#`. */

import { quoteVisibly } from '../../domain/stray-characters.ts'
import { isEmqxAcl } from '../emqx-acl.ts'
import type { RoleRule } from './records.ts'

/**
 * Returns the rule, or why the line is none.
 * @param exact only one space precedes the filter, so that a filter can begin with white space
 */
export function parseRuleLine(text: string, exact = false): RoleRule | string {
  const match = new RegExp(
    `^\\s*(allow|deny)\\s+(publish|subscribe|both)${exact ? ' (.+)' : '\\s+(\\S.*)'}$`,
    's',
  ).exec(text)
  if (match !== null) return { effect: match[1], action: match[2], topics: [match[3]] } as RoleRule
  const form = "write allow or deny, then publish, subscribe or both, then a topic filter, as in 'allow publish a/#'"
  const cause = isEmqxAcl(text) ? "it is in the syntax of EMQX's acl.conf; " : ''
  return `Invalid ACL entry ${quoteVisibly(text.slice(0, 200))}: ${cause}${form}`
}

export function formatRuleLines(rules: readonly RoleRule[]): string[] {
  return rules.flatMap(({ effect, action, topics }) => topics.map((topic) => `${effect} ${action} ${topic}`))
}
