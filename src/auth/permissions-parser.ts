import type { Permissions } from '../plugin/contract.ts'
import { type Acl, AclIndex, type AclRule, type AclSubject } from './acl.ts'
import { TopicTemplate } from './acl-template.ts'
import { ALL_PERMISSIONS } from './none.ts'

const ACTIONS = ['publish', 'subscribe', 'both'] as const
type Action = (typeof ACTIONS)[number]

/** Topic patterns in one grant. Each is looked at for every publish to a new topic. */
const PATTERNS_MAX = 1_000

/**
 * The permissions that somebody else's answer grants one client: a claim of a token, a webhook. They are data in the
 * words of the file of users, see `acl.ts`; what no rule allows is denied:
 *
 * - `{ "publish": "sensors/%c/#", "subscribe": ["commands/%c", "news/#"] }`, also `both`: these are allowed
 * - `[{ "deny": "both", "topics": "a/secret/#" }, { "allow": "both", "topics": ["a/#"] }]`: the first that fits decides
 * - `"all"`: everything in the own tenant
 *
 * Returns a string where they are none of these: what is wrong, to stand after "permissions ...".
 */
export function readGrant(given: unknown, subject: AclSubject): Permissions | string {
  if (given === 'all') return ALL_PERMISSIONS
  if (typeof given !== 'object' || given === null) return 'are neither rules nor "all"'
  const entries: readonly unknown[] = Array.isArray(given)
    ? given
    : Object.entries(given).map(([action, topics]) => ({ allow: action, topics }))
  const rules: AclRule[] = []
  let patterns = 0
  for (const entry of entries) {
    const rule = readRule(entry)
    if (typeof rule === 'string') return rule
    patterns += rule.topics.length
    if (patterns > PATTERNS_MAX) return `hold more than ${PATTERNS_MAX} topic patterns`
    rules.push(rule)
  }
  return permissionsOf({ byDefault: 'deny', rules }, subject)
}

function permissionsOf(acl: Acl, subject: AclSubject): Permissions {
  const compiled = new AclIndex(acl).compile(subject).acl
  return {
    all: false,
    atHand: true,
    publish: (topic) => compiled.publish(topic),
    subscribe: (filter) => compiled.subscribe(filter),
    receive: (topic) => compiled.receive(topic),
  }
}

function readRule(entry: unknown): AclRule | string {
  if (typeof entry !== 'object' || entry === null) return 'hold a rule that is no object'
  const { allow, deny, topics, ...others } = entry as Readonly<Record<string, unknown>>
  const unknown = Object.keys(others)[0]
  if (unknown !== undefined) return `hold the unknown key ${JSON.stringify(unknown)}`
  const action = allow ?? deny
  if ((allow === undefined) === (deny === undefined) || !isAction(action)) {
    return 'hold a rule without "allow" or "deny" and one of publish, subscribe, both'
  }
  const texts: readonly unknown[] = Array.isArray(topics) ? topics : [topics]
  const templates: TopicTemplate[] = []
  for (const text of texts) {
    if (typeof text !== 'string') return 'hold a topic pattern that is no text'
    const template = TopicTemplate.parse(text)
    if (typeof template === 'string') return `hold ${JSON.stringify(text)}, which ${template}`
    templates.push(template)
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
