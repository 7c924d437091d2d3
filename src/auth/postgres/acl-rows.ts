import { InvalidPluginResponse } from '../../base/net/invalid-response.ts'
import { findStrayInPattern, strayWarnings } from '../../domain/stray-characters.ts'
import { type AclSubject, meantDenial, TopicTemplate } from '../acl-template.ts'
import type { Row } from './database.ts'
import { ACCESS, type Rule } from './permissions.ts'

/** Maximum rows of one ACL query. Ignoring further rows could drop a denial, so the login fails instead. */
export const ACL_ROWS_MAX = 1_000
/** Maximum characters in one client's topics, with its names filled in. */
const CHARACTERS_MAX = 1024 * 1024

export const ANY_ACCESS = ACCESS.read | ACCESS.write | ACCESS.subscribe
const SUBSCRIBE = ACCESS.read | ACCESS.subscribe
const ACTIONS = { publish: ACCESS.write, pub: ACCESS.write, subscribe: SUBSCRIBE, sub: SUBSCRIBE, all: ANY_ACCESS }
const PERMISSIONS = { allow: true, deny: false }
const RETAIN = { all: null, true: true, 1: true, false: false, 0: false }
const PLACEHOLDERS: Readonly<Record<string, string>> = { username: '%u', clientid: '%c', tenant: '%t' }

/** The rows of one run of the ACL query, and the access that they apply to. */
export interface AclResult {
  access: number
  rows: readonly Row[]
}

/**
 * Converts the ACL query's rows to one client's rules. A row is a rule of EMQX, or a single column with an allowed topic.
 *
 * @param bound the client's names that the query received. It may have built a topic from them, so a row that contains a name
 *   with a wildcard allows nothing.
 */
export function readRules(results: readonly AclResult[], subject: AclSubject, bound: readonly string[]): Rule[] {
  const wildcardNames = bound.filter((name) => /[+#]/.test(name))
  const longestName = Math.max(subject.clientId.length, subject.user.length, subject.tenant.length)
  const rules: Rule[] = []
  /** The rules of single-column rows by topic, so that the runs of the query add to one rule. */
  const allowed = new Map<string, Rule>()
  let characters = 0
  for (const { access, rows } of results) {
    if (rows.length > ACL_ROWS_MAX) throw invalid(`more than ${ACL_ROWS_MAX} rows`)
    for (const row of rows) {
      const values = Object.values(row)
      const isTopicOnly = values.length === 1
      const topic = isTopicOnly ? values[0] : row.topic
      if (typeof topic !== 'string') throw invalid('a row without a topic of type text')
      const known = allowed.get(topic)
      if (known !== undefined) {
        known.access |= access
        continue
      }
      const allow = isTopicOnly || choose('permission', row.permission, PERMISSIONS)
      if (allow && wildcardNames.some((name) => topic.includes(name))) continue
      const exact = !isTopicOnly && topic.startsWith('eq ')
      const { group, template, pattern } = parseTopic(exact ? topic.slice(3) : topic, exact)
      characters += topic.length + template.placeholders * longestName
      if (characters > CHARACTERS_MAX) throw invalid(`topics of more than ${CHARACTERS_MAX} characters in total`)
      const filter = template.fill(subject, allow ? 'allow' : 'deny')
      if (filter === null) continue
      const [warning = null] = strayWarnings('topic', topic, () => findStrayInPattern(pattern))
      const rule = { allow, access, qos: 0b111, retain: null as Rule['retain'], filter, exact, group, warning }
      if (isTopicOnly) allowed.set(topic, rule)
      else {
        rule.access &= choose('action', row.action, ACTIONS)
        rule.qos = readQos(row.qos)
        rule.retain = choose('retain', row.retain ?? 'all', RETAIN)
      }
      rules.push(rule)
      const meant = allow ? null : meantDenial(pattern)
      if (meant !== null) rules.push({ ...rule, filter: meant.fill(subject, 'deny')! })
    }
  }
  return rules
}

function parseTopic(topic: string, exact: boolean): { group: string | null; template: TopicTemplate; pattern: string } {
  const share = /^\$o?share\/(?:([^/#]+)\/|(?=#$))/.exec(topic)
  const filter = topic.slice(share?.[0].length ?? 0)
  const pattern = exact
    ? filter.replaceAll('%', '%%')
    : filter.replace(/\$\{([^}]*)\}|%(?![uc])/g, (text, name?: string) => {
        if (name === undefined) return '%%'
        if (Object.hasOwn(PLACEHOLDERS, name)) return PLACEHOLDERS[name]!
        throw invalid(`a topic with the unknown placeholder ${quote(text)}`)
      })
  const template = TopicTemplate.parse(pattern)
  if (typeof template === 'string') throw invalid(`the topic ${quote(topic)}, which ${template}`)
  return { group: share && (share[1] ?? '+'), template, pattern }
}

/** Reads a number, a text such as `0,1`, or an array. */
function readQos(value: unknown): number {
  const levels = String(value ?? '0,1,2').split(',')
  return levels.reduce((bits, level) => bits | choose('qos', level, { 0: 0b001, 1: 0b010, 2: 0b100 }), 0)
}

function choose<Value>(column: string, value: unknown, choices: Readonly<Record<string, Value>>): Value {
  if (value === undefined) throw invalid(`several columns, but none named ${column}`)
  const key = String(value).trim().toLowerCase()
  if (Object.hasOwn(choices, key)) return choices[key]!
  throw invalid(`the ${column} ${quote(String(value))}, which is not one of ${Object.keys(choices).join(', ')}`)
}

function quote(text: string): string {
  return JSON.stringify(text.slice(0, 200))
}

function invalid(what: string): InvalidPluginResponse {
  return new InvalidPluginResponse(`aclQuery returned ${what}`)
}
