/**
 * How rules are stored in the cluster metadata. A tenant has at most one setting in each section. It holds a whole list,
 * so the order needs no field and every change is atomic.
 *
 *     rules             TENANT/list   {"language":1,"rules":[...]}
 *     configured-rules  TENANT/list   {"language":1,"rules":[...],"declaredBy":{"NODE":"DIGEST"}}
 */

import { createHash } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { jsonOrNull } from '../../base/text/json.ts'
import { RULE_LANGUAGE_VERSION } from '../../rules/contract.ts'

/** The rules that were written through the API. */
export const RULES_SECTION = 'rules'
/** The rules from the nodes' configuration files. */
export const CONFIGURED_SECTION = 'configured-rules'
export const LIST_NAME = 'list'

/** A definition as it was read. Another release may have written it, so only these two fields are certain. */
export interface StoredRule {
  name: string
  filter: string
}

export interface RuleList {
  language: number
  rules: readonly StoredRule[]
  /** By node id, the digest of the list that the node's file had when the node last stored it. */
  declaredBy?: Readonly<Record<string, string>>
}

export function keyOf(tenant: string): string {
  return `${tenant}/${LIST_NAME}`
}

export function tenantOf(key: string): string {
  return key.slice(0, key.indexOf('/'))
}

export function listOf(rules: readonly StoredRule[]): RuleList {
  return { language: RULE_LANGUAGE_VERSION, rules }
}

export function encodeList({ language, rules, declaredBy }: RuleList): Uint8Array {
  return Buffer.from(JSON.stringify({ language, rules, declaredBy }))
}

/** Returns null if the value is damaged. */
export function decodeList(value: Uint8Array): RuleList | null {
  const list = jsonOrNull(value)
  if (!isMapping(list) || !Number.isSafeInteger(list.language) || !Array.isArray(list.rules)) return null
  const isRule = (rule: unknown) => isMapping(rule) && typeof rule.name === 'string' && typeof rule.filter === 'string'
  if (!list.rules.every(isRule) || !(list.declaredBy === undefined || isMapping(list.declaredBy))) return null
  return list as unknown as RuleList
}

/** Returns the rules of a list. Throws if it is damaged, or if this version does not know its language. */
export function readableRules(value: Uint8Array): readonly StoredRule[] {
  const list = decodeList(value)
  const problem = list === null ? DAMAGED : languageProblem(list)
  if (problem !== null) throw new BrokerError('CONFLICT', problem)
  return list!.rules
}

export const DAMAGED = 'The stored list of rules is damaged: replace the whole list'

export function languageProblem({ language }: RuleList): string | null {
  if (language === RULE_LANGUAGE_VERSION) return null
  return `The rules are stored in language version ${language}, but this node supports ${RULE_LANGUAGE_VERSION}: upgrade the node, or replace the whole list`
}

export function digestOf(rules: readonly StoredRule[]): string {
  return createHash('sha256').update(JSON.stringify(rules)).digest('base64url').slice(0, 12)
}
