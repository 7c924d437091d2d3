import type { RoleRule } from '../../../auth/builtin/records.ts'

/**
 * One allow or deny rule of a role in mosquitto's dynamic-security plugin. Its topic has been converted to a FlockMQ
 * topic pattern.
 */
export interface Grant {
  allow: boolean
  pattern: string
}

/**
 * A client's mosquitto ACLs, as one ordered list for each kind of access: send, subscribe and receive. In each list,
 * the first matching ACL decides.
 */
export interface Grants {
  send: Grant[]
  subscribe: Grant[]
  receive: Grant[]
}

/** Whether each kind of access is allowed when no ACL matches. */
export type DefaultAccess = Record<keyof Grants, boolean>

/**
 * Converts a mosquitto client's ACLs, given in mosquitto's order of evaluation, to the rules of one FlockMQ role.
 *
 * mosquitto has separate permissions to subscribe and to receive, but FlockMQ has one for both. So a topic is allowed
 * only if mosquitto allows both.
 */
export function toRules({ send, subscribe, receive }: Grants, defaults: DefaultAccess): RoleRule[] {
  const everything = (patterns: string[]) => patterns.map((pattern) => ({ allow: true, pattern }))
  const readable = [...subscribe, ...everything(defaults.subscribe ? ['#', '$SYS/#'] : [])].flatMap((grant) => {
    if (!grant.allow) return [grant]
    const parts: Grant[] = []
    for (const { allow, pattern } of receive) {
      const common = intersect(grant.pattern, pattern, allow)
      if (common === grant.pattern) return [...parts, { allow, pattern: common }]
      if (common !== null) parts.push({ allow, pattern: common })
    }
    return defaults.receive ? [...parts, grant] : parts
  })
  return [...merge('publish', [...send, ...everything(defaults.send ? ['#'] : [])]), ...merge('subscribe', readable)]
}

/**
 * Converts an ordered list of allowed and denied topic patterns into rules. Consecutive patterns with the same effect
 * share one rule. A repeated pattern is dropped, because its first occurrence decides.
 */
function merge(action: RoleRule['action'], grants: readonly Grant[]): RoleRule[] {
  const rules: RoleRule[] = []
  const seen = new Set<string>()
  for (const { allow, pattern } of grants) {
    if (seen.has(pattern)) continue
    seen.add(pattern)
    const effect = allow ? 'allow' : 'deny'
    if (rules.at(-1)?.effect === effect) rules.at(-1)!.topics.push(pattern)
    else rules.push({ effect, action, topics: [pattern] })
  }
  return rules
}

/**
 * Returns a topic pattern for the topics that match both `a` and `b`, or null if there are none.
 *
 * A placeholder such as `%c` (the client id) differs for each client, so it is unknown whether it equals the other
 * pattern's level. In that case the result errs towards denying access:
 * - If `b` is an allow rule, the two levels count as different.
 * - If `b` is a deny rule, they count as equal, and the result uses the level of `b`.
 */
function intersect(a: string, b: string, allows: boolean): string | null {
  if ((a[0] === '$' && /^[+#]/.test(b)) || (b[0] === '$' && /^[+#]/.test(a))) return null
  const [left, right] = [a.split('/'), b.split('/')]
  const common: string[] = []
  for (let at = 0; ; at++) {
    const [x, y] = [left[at], right[at]]
    if (x === '#') return [...common, ...right.slice(at)].join('/') || null
    if (y === '#') return [...common, ...left.slice(at)].join('/') || null
    if (x === undefined || y === undefined) return x === y ? common.join('/') : null
    if (x === y || y === '+') common.push(x)
    else if (x === '+' || (!allows && [x, y].some(isPlaceholder))) common.push(y)
    else return null
  }
}

export function isPlaceholder(level: string): boolean {
  return level === '%u' || level === '%c'
}
