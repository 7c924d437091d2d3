import { filterCovers, filtersOverlap } from '../../../auth/filter-subset.ts'
import { RULES_MAX } from '../../../connectors/options.ts'
import { hasWildcard, isShared, isValidTopicFilter, isValidTopicName } from '../../../domain/topic.ts'
import { type ConfigTree, type Conversion, invalidSource } from '../conversion.ts'
import { choiceOf, type Directive, integerOf, type Section, wordsOf } from './directives.ts'

type Side = 'out' | 'in'

/** One direction of a `topic` line. The bridge subscribes to `from + pattern`, and replaces `from` with `to`. */
interface Route {
  directive: Directive
  side: Side
  pattern: string
  qos: number
  from: string
  to: string
}

/**
 * Converts the `topic` lines of a mosquitto bridge into forwarding rules. Their syntax is `topic PATTERN [DIRECTION
 * [QOS [LOCAL-PREFIX REMOTE-PREFIX]]]`.
 */
export function convertTopics(section: Section, conversion: Conversion): Record<Side, ConfigTree[]> {
  const lines = section.all('topic').flatMap((directive) => readRoutes(directive, conversion))
  // mosquitto renames a topic by the first matching line that has a prefix, even if an earlier line has none.
  const routes = [...lines.filter(hasPrefix), ...lines.filter((route) => !hasPrefix(route))]
  const of = (side: Side) => routes.filter((route) => route.side === side)
  for (const route of routes.filter(({ qos }) => qos === 0)) {
    const higher = routes.find((each) => each.side === route.side && each.qos > 0 && overlap(each, route))
    if (higher === undefined) continue
    const text = `its messages may cross at QoS 1, because it overlaps the topic at ${higher.directive.where}`
    conversion.note('changed', route.directive, `direction ${route.side}: ${text}`)
  }
  const outbound = convertOutbound(of('out'), conversion)
  const inbound = convertInbound(of('in'), conversion)
  for (const route of outbound) {
    if (!inbound.some(({ to, pattern }) => filtersOverlap(to + pattern, sourceOf(route)))) continue
    report(
      route,
      'retained messages that came from the remote broker are not sent back to it at a reconnect',
      conversion,
    )
  }
  const retain = section.flag('bridge_outgoing_retain') === false ? { retain: false } : {}
  return {
    out: outbound.map((route) => ({ ...ruleOf(route), ...retain, resendRetained: true })),
    in: inbound.map(ruleOf),
  }
}

function readRoutes(directive: Directive, conversion: Conversion): Route[] {
  // mosquitto 2.1 takes a pattern with spaces in quotes.
  const [, quoted, tail = ''] = /^"([^" ]+ [^"]*)"(.*)$/.exec(directive.value) ?? []
  const words = quoted === undefined ? wordsOf(directive) : [quoted, ...(tail.match(/\S+/g) ?? [])]
  const [pattern, ...rest] = words as [string, ...string[]]
  const comment = rest.findIndex((word) => word.startsWith('#'))
  const [direction = 'out', level = '0', ...prefixes] = rest.slice(0, comment < 0 ? undefined : comment)
  const way = choiceOf({ ...directive, value: direction.toLowerCase() }, ['out', 'in', 'both'])
  // mosquitto reads any word in this place as the QoS, which is 0 unless the word begins with a number.
  const qos = integerOf(directive, [0, 2], /^-?\d+/.exec(level)?.[0] ?? '0')
  const [local = '', remote = ''] = prefixes.map((prefix) => (prefix === '""' ? '' : prefix))
  if (pattern === '""') {
    conversion.note(
      'unconverted',
      directive,
      'a connector changes the prefix of a topic, but cannot rename a whole topic',
    )
    return []
  }
  for (const prefix of [local, remote]) {
    if (!hasWildcard(prefix) && isValidTopicFilter(prefix + pattern)) continue
    throw invalidSource(directive, 'the prefix and the pattern do not form a valid topic filter')
  }
  if (qos === 2) conversion.note('changed', directive, 'messages cross the bridge at QoS 1, so they can be duplicated')
  return (way === 'both' ? (['out', 'in'] as const) : [way]).flatMap((side) => {
    const [from, to] = side === 'out' ? [local, remote] : [remote, local]
    const route = { directive, side, pattern, qos: Math.min(qos, 1), from, to }
    if ([pattern, local + pattern, remote + pattern].some(isShared)) {
      report(route, 'a connector cannot use a shared subscription', conversion)
      return []
    }
    if (
      /^\$(SYS|events)\//.test(local + pattern) &&
      !/^\$SYS\/broker\/connection\/[^/]+\/state$/.test(local + pattern)
    ) {
      const problem =
        side === 'in' ? 'only FlockMQ itself publishes' : "FlockMQ does not have all of mosquitto's topics"
      report(route, `${problem} under ${(local + pattern).split('/')[0]}`, conversion)
    }
    return [route]
  })
}

function convertOutbound(routes: readonly Route[], conversion: Conversion): Route[] {
  const kept: Route[] = []
  for (const route of routes) {
    // mosquitto forwards the parent topic with the new prefix in front of the old one.
    const parent = parentOf(route)
    const added = parent === null ? [route] : [route, { ...route, pattern: parent, from: '' }]
    if (kept.length + added.length > RULES_MAX) {
      report(route, `a connector has at most ${RULES_MAX} mappings`, conversion)
      continue
    }
    // Only the first matching rule applies, so it needs the highest QoS of the lines that match.
    for (const earlier of kept.filter((each) => overlap(each, route))) earlier.qos = Math.max(earlier.qos, route.qos)
    kept.push(...added)
  }
  return kept
}

/** A connector's inbound rules must not overlap. Of two lines that do, the wider one is kept, or else the first. */
function convertInbound(routes: readonly Route[], conversion: Conversion): Route[] {
  let kept: Route[] = []
  for (const route of routes) {
    const others = kept.filter((each) => overlap(each, route))
    const wider = others.find((each) => filterCovers(sourceOf(each), sourceOf(route)))
    const partial = others.find((each) => !filterCovers(sourceOf(route), sourceOf(each)))
    if (wider !== undefined) wider.qos = Math.max(wider.qos, route.qos)
    else if (partial !== undefined) {
      report(route, `left out, because it overlaps the topic at ${partial.directive.where}; merge the two`, conversion)
    } else if (kept.length - others.length === RULES_MAX) {
      report(route, `a connector has at most ${RULES_MAX} mappings`, conversion)
    } else {
      for (const narrower of others) {
        route.qos = Math.max(route.qos, narrower.qos)
        if (narrower.from === route.from && narrower.to === route.to) continue
        report(narrower, `its messages get the prefixes of the wider topic at ${route.directive.where}`, conversion)
      }
      kept = [...kept.filter((each) => !others.includes(each)), route]
    }
  }
  for (const route of kept) {
    const parent = parentOf(route)
    if (parent !== null)
      report(route, `the topics below "${parent}" are received, but not "${parent}" itself`, conversion)
  }
  return kept
}

/**
 * Returns the topic that a route matches although it lacks the route's prefix, or null. With the prefix `a/`, the
 * pattern `#` matches the topic `a`.
 */
function parentOf({ pattern, from }: Route): string | null {
  const parent = from.slice(0, -1)
  return pattern === '#' && isValidTopicName(parent) ? parent : null
}

function ruleOf({ side, pattern, qos, from, to }: Route): ConfigTree {
  const [localPrefix, remotePrefix] = side === 'out' ? [from, to] : [to, from]
  return { filter: pattern, qos, ...(localPrefix && { localPrefix }), ...(remotePrefix && { remotePrefix }) }
}

function sourceOf({ from, pattern }: Route): string {
  return from + pattern
}

function hasPrefix({ from, to }: Route): boolean {
  return from !== '' || to !== ''
}

function overlap(a: Route, b: Route): boolean {
  return filtersOverlap(sourceOf(a), sourceOf(b))
}

function report({ directive, side }: Route, text: string, conversion: Conversion): void {
  conversion.note('unconverted', directive, `direction ${side}: ${text}`)
}
