import type { Static } from '@sinclair/typebox'
import { type AclSubject, TopicTemplate } from '../../auth/acl-template.ts'
import { TenantPolicies } from '../../auth/builtin/policy.ts'
import { type RoleRule, rolesOf } from '../../auth/builtin/records.ts'
import { filterCovers, filtersOverlap } from '../../auth/filter-subset.ts'
import { isDelayRule, isStreamRule, replaysOf } from '../../auth/prefix-rules.ts'
import { BrokerError } from '../../base/errors.ts'
import { innerTopic, isDelayedTopic } from '../../delayed/index.ts'
import { hasWildcard, isShared, isValidTopicFilter, isValidTopicName, parseSharedFilter } from '../../domain/topic.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import { parseStreamFilter, STREAM_PREFIX } from '../../stream/index.ts'
import type { RoleAdmin, RoleInfo } from './role-admin.ts'
import type { ACCESS } from './schemas.ts'
import type { UserInfo } from './user-admin.ts'

export const ACCESS_ACTIONS = ['publish', 'subscribe'] as const

export interface AccessQuery {
  action: (typeof ACCESS_ACTIONS)[number]
  /** The topic name to test. If the action is `subscribe`, this is a topic filter instead. */
  topic: string
  /**
   * The client id to use in the access test. If the user is restricted to one client id, that is the default. Otherwise
   * the default is the user's name.
   */
  clientId?: string | undefined
  /** The tenant's setting. If it is false, `$stream/...` is an ordinary filter. */
  streamReplay: boolean
  /** The tenant's setting. If it is false, `$delayed/...` is an ordinary topic. */
  delayedPublish: boolean
}

export type AccessMatch = AccessResult['matches'][number]

export type AccessResult = Omit<Static<typeof ACCESS>, 'notes'>

const MATCHES_MAX = 100
/** Maximum characters that the placeholders in all patterns of the tested user may expand to. */
const EXPANSION_CHARS_MAX = 8 * 1024 * 1024
const FILTERED = 'The subscription is granted, but receives only the topics that the ACL entries allow.'

/**
 * Tests whether a user may publish or subscribe to a topic. The decision comes from the same ACL that real connections
 * use. The result also lists the matching rules, to explain the decision.
 */
export function testAccess(records: RecordReader, roles: RoleAdmin, user: UserInfo, query: AccessQuery): AccessResult {
  const { action, topic, clientId = user.clientId ?? user.name } = query
  const replay = action === 'subscribe' && query.streamReplay ? parseStreamFilter(topic) : null
  const plain = action === 'subscribe' && isShared(topic) ? (parseSharedFilter(topic)?.filter ?? '') : topic
  const isDelayed = action === 'publish' && query.delayedPublish && isDelayedTopic(topic)
  const filter = isDelayed ? innerTopic(topic) : replay === null ? plain : (replay.filter ?? '#')
  if (!(action === 'publish' ? isValidTopicName(topic) && filter !== '' : isValidTopicFilter(filter))) {
    const expected = action === 'publish' ? 'a topic name, without wildcards' : 'a topic filter'
    throw new BrokerError('INVALID_ARGUMENT', `"topic" must be ${expected}`)
  }
  if (user.disabled) return { allowed: false, reason: 'The user is disabled.', clientId, matches: [] }
  if (user.clientId !== null && user.clientId !== clientId) {
    return { allowed: false, reason: `The user may connect only as client "${user.clientId}".`, clientId, matches: [] }
  }
  const subject = { tenant: user.tenant, user: user.name, clientId }
  const own = rolesOf(user).flatMap((name) => roles.find(user.tenant, name) ?? [])
  checkExpansion(own, subject)
  const policy = new TenantPolicies(records, user.tenant).of(user.roles)
  const acl = policy?.compile(subject).acl
  const allowed =
    acl === undefined ||
    (replay !== null
      ? acl.replay(replay.name, replay.filter)
      : isDelayed
        ? acl.delay(topic) && acl.publish(filter)
        : acl[action](topic))
  /** A rule that begins with `$stream/` or `$delayed/` applies to the request itself, and any other rule to its topics. */
  const applies = (rule: { allow: boolean; filter: string }) =>
    replay !== null && isStreamRule(rule)
      ? filtersOverlap(replaysOf(rule), `${STREAM_PREFIX}${replay.name}/${filter}`)
      : filtersOverlap(rule.filter, isDelayed && isDelayRule(rule) ? topic : filter)
  const matches: AccessMatch[] = []
  /**
   * True if one allow rule grants access to the whole topic filter being tested. That rule's pattern must be the first
   * to match, and must cover every topic of the filter.
   */
  let isWhole = false
  for (const { name, rules } of own) {
    for (const [index, rule] of rules.entries()) {
      if (rule.action !== 'both' && rule.action !== action) continue
      for (const pattern of rule.topics) {
        const filled = fill(pattern, rule, subject)
        if (matches.length === MATCHES_MAX || filled === null) continue
        if (!applies({ allow: rule.effect === 'allow', filter: filled })) continue
        if (matches.length === 0) isWhole = rule.effect === 'allow' && filterCovers(filled, filter)
        matches.push({ role: name, rule: index + 1, effect: rule.effect, pattern })
      }
    }
  }
  const isFiltered = allowed && policy !== null && hasWildcard(filter) && !isWhole
  return { allowed, reason: isFiltered ? FILTERED : reasonOf(allowed, matches), clientId, matches }
}

/** A pattern can repeat `%c` thousands of times, so small roles and a long client id could fill the heap. */
function checkExpansion(roles: readonly RoleInfo[], { tenant, user, clientId }: AclSubject): void {
  const patterns = roles.flatMap(({ rules }) => rules.flatMap(({ topics }) => topics))
  const placeholders = patterns.join('/').match(/%[cut]/g)?.length ?? 0
  if (placeholders * Math.max(tenant.length, user.length, clientId.length) <= EXPANSION_CHARS_MAX) return
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Cannot test access: the user's roles have ${placeholders} placeholders, which may expand to more than ${EXPANSION_CHARS_MAX} characters; use a shorter client id`,
  )
}

function fill(pattern: string, { effect }: RoleRule, subject: AclSubject): string | null {
  const template = TopicTemplate.parse(pattern)
  return typeof template === 'string' ? null : template.fill(subject, effect)
}

function reasonOf(allowed: boolean, matches: readonly AccessMatch[]): string {
  const match = matches.find(({ effect }) => (effect === 'allow') === allowed)
  if (match === undefined) return allowed ? 'The default role grants full access.' : 'No ACL entry allows it.'
  return `ACL entry ${match.rule} of role "${match.role}" ${allowed ? 'allows' : 'denies'} ${match.pattern}.`
}
