import { findStrayInPattern, strayWarnings } from '../domain/stray-characters.ts'
import type { Permissions } from '../plugin/contract.ts'
import { type Acl, AclIndex, type AclRule } from './acl.ts'
import type { AclSubject } from './acl-template.ts'
import { meantDenial, TopicTemplate } from './acl-template.ts'
import { ALL_PERMISSIONS } from './none.ts'

const ACTIONS = ['publish', 'subscribe', 'both'] as const
type Action = (typeof ACTIONS)[number]

/**
 * Maximum topic patterns in the permissions that a JWT or webhook grants to one client. Every publish to a new topic is
 * checked against all of them.
 */
const PATTERNS_MAX = 1_000

/**
 * Parses the permissions that a JWT claim or a webhook response grants to one client. They use the vocabulary of the
 * ACL file (see `acl.ts`), and anything that no rule allows is denied. There are three forms:
 *
 * - `{ "publish": "sensors/%c/#", "subscribe": ["commands/%c", "news/#"] }`, also with `both`: allows these patterns
 * - `[{ "deny": "both", "topics": "a/secret/#" }, { "allow": "both", "topics": ["a/#"] }]`: the first matching rule
 *   wins
 * - `"all"`: allows everything within the client's tenant
 *
 * For invalid input, returns an error text that completes the sentence "permissions ...".
 */
export function readGrant(given: unknown, subject: AclSubject): Permissions | string {
  if (given === 'all') return ALL_PERMISSIONS
  if (typeof given !== 'object' || given === null) return 'must be a set of ACL entries or "all"'
  const entries: readonly unknown[] = Array.isArray(given)
    ? given
    : Object.entries(given).map(([action, topics]) => ({ allow: action, topics }))
  const rules: AclRule[] = []
  const texts: string[] = []
  for (const entry of entries) {
    const rule = readRule(entry, texts)
    if (typeof rule === 'string') return rule
    if (texts.length > PATTERNS_MAX) return `contain more than ${PATTERNS_MAX} topic patterns`
    rules.push(rule)
  }
  const warnings = texts.flatMap((text) => strayWarnings('topic', text, findStrayInPattern))
  return permissionsOf({ byDefault: 'deny', rules }, subject, warnings)
}

function permissionsOf(acl: Acl, subject: AclSubject, warnings: readonly string[]): Permissions {
  const compiled = new AclIndex(acl).compile(subject).acl
  return {
    all: false,
    atHand: true,
    warnings,
    publish: (topic) => compiled.publish(topic),
    delay: (topic) => compiled.delay(topic),
    subscribe: (filter) => compiled.subscribe(filter),
    replay: (stream, filter) => compiled.replay(stream, filter),
    receive: (topic) => compiled.receive(topic),
    whyWithheld: (topic) => compiled.whyWithheld(topic),
  }
}

/** Adds the rule's topic patterns to `seen`. */
function readRule(entry: unknown, seen: string[]): AclRule | string {
  if (typeof entry !== 'object' || entry === null) return 'contain an ACL entry that is not an object'
  const { allow, deny, topics, ...others } = entry as Readonly<Record<string, unknown>>
  const unknown = Object.keys(others)[0]
  if (unknown !== undefined) return `contain the unknown key ${JSON.stringify(unknown)}`
  const action = allow ?? deny
  if ((allow === undefined) === (deny === undefined) || !isAction(action)) {
    return 'contain an ACL entry that does not set either "allow" or "deny" to publish, subscribe or both'
  }
  const texts: readonly unknown[] = Array.isArray(topics) ? topics : [topics]
  const templates: TopicTemplate[] = []
  for (const text of texts) {
    if (typeof text !== 'string') return 'contain a topic pattern that is not a string'
    const template = TopicTemplate.parse(text)
    if (typeof template === 'string') return `contain ${JSON.stringify(text)}, which ${template}`
    seen.push(text)
    templates.push(template)
    const meant = deny === undefined ? null : meantDenial(text)
    if (meant !== null) templates.push(meant)
  }
  return {
    effect: allow === undefined ? 'deny' : 'allow',
    action,
    users: null,
    tenants: null,
    clients: null,
    topics: templates,
  }
}

function isAction(value: unknown): value is Action {
  return (ACTIONS as readonly unknown[]).includes(value)
}
