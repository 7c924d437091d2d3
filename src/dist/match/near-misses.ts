/**
 * Finds the routes that almost match a topic. The trie cannot list a node's children, so other spellings are found in
 * the sorted keys of the stored routes, one letter at a time. The work depends on the topic, not on the number of routes.
 */
import { asBuffer } from '../../base/bytes/binary.ts'
import type { TenantId } from '../../domain/ids.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { NearMiss, NearMisses } from '../contract.ts'
import { filterStart, readRoute, tenantEnd } from '../store/schema.ts'
import type { ScanRoutes } from './session-walk.ts'

/** Maximum seeks in storage. A letter takes two for each filter that still fits. */
const SEEKS_MAX = 1_000
/** Other spellings are searched only for topics up to this length. */
const TOPIC_CHARS_MAX = 1_024
const TENANTS_MAX = 10_000
/** Maximum routes in the result: of one filter, of the topic's tenant, and of all other tenants. */
const FILTER_ROUTES_MAX = 3
const OWN_ROUTES_MAX = 10
const FOREIGN_ROUTES_MAX = 5

/** One search. It is synchronous, so the routes do not change meanwhile. */
export class NearMissSearch implements NearMisses {
  readonly found: NearMiss[] = []
  complete = true
  readonly #scan: ScanRoutes
  #seeks = 0

  constructor(scan: ScanRoutes) {
    this.#scan = scan
  }

  /** Finds the tenant's filters that differ from the topic by a leading slash, by letter case, or by both. */
  addSpellings(tenant: TenantId, topic: string): void {
    if (topic.length > TOPIC_CHARS_MAX) {
      this.complete = false
      return
    }
    const exists = (prefix: string) => this.#exists(tenant, prefix)
    const seen = new Set<string>()
    for (const variant of [topic, topic.startsWith('/') ? topic.slice(1) : `/${topic}`]) {
      if (variant === '') continue
      for (const filter of filtersIgnoringCase(variant, exists)) {
        // `+/+` matches `/a`, but has no slash too many.
        const hasWildcardForSlash = variant.length > topic.length && !filter.startsWith('/')
        if (hasWildcardForSlash || seen.has(filter) || topicMatches(filter, topic)) continue
        seen.add(filter)
        const differences = { leadingSlash: variant !== topic, letterCase: !topicMatches(filter, variant) }
        if (!this.#addRoutes(tenant, filter, differences, OWN_ROUTES_MAX)) return
      }
    }
  }

  /** @param filtersOf returns a tenant's filters that match the topic */
  addTenants(tenants: Iterable<TenantId>, filtersOf: (tenant: TenantId) => Iterable<string>): void {
    const foundMax = this.found.length + FOREIGN_ROUTES_MAX
    let searched = 0
    for (const tenant of tenants) {
      if (++searched > TENANTS_MAX) {
        this.complete = false
        return
      }
      for (const filter of filtersOf(tenant))
        if (!this.#addRoutes(tenant, filter, { leadingSlash: false, letterCase: false }, foundMax)) return
    }
  }

  /** Returns false if the result was already full. */
  #addRoutes(tenant: TenantId, filter: string, differences: Omit<NearMiss, 'route'>, foundMax: number): boolean {
    const hasRoom = this.found.length < foundMax
    const end = Math.min(foundMax, this.found.length + FILTER_ROUTES_MAX)
    const start = filterStart(tenant, filter)
    this.#scan({ start, end: tenantEnd(tenant) }, (key, value) => {
      if (!startsWith(key, start)) return false
      const fits = this.found.length < end
      if (fits) this.found.push({ route: readRoute(key, value), ...differences })
      else this.complete = false
      return fits
    })
    return hasRoom
  }

  #exists(tenant: TenantId, prefix: string): boolean {
    if (++this.#seeks > SEEKS_MAX) {
      this.complete = false
      return false
    }
    const start = Buffer.from(`${tenant}\0${prefix}`)
    let exists = false
    this.#scan({ start, end: tenantEnd(tenant) }, (key) => {
      exists = startsWith(key, start)
      return false
    })
    return exists
  }
}

/**
 * Yields the stored filters that match a topic if letter case is ignored.
 * @param exists whether a stored filter begins with a text. U+0000 stands for the filter's end.
 */
function* filtersIgnoringCase(topic: string, exists: (prefix: string) => boolean): Generator<string> {
  const followedBy = (prefixes: string[], text: string) => prefixes.map((prefix) => prefix + text)
  const stored = (filters: string[]) => filters.filter((filter) => exists(`${filter}\0`))
  const levels = topic.split('/')
  let parents = ['']
  for (const [depth, level] of levels.entries()) {
    // A leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1].
    const wildcardParents = depth === 0 && level.startsWith('$') ? [] : parents
    yield* stored(followedBy(wildcardParents, '#'))
    let spelled = parents
    for (const char of level) {
      const cases = [...new Set([char, char.toLowerCase(), char.toUpperCase()])]
      spelled = cases.flatMap((each) => followedBy(spelled, each))
      if (cases.length > 1) spelled = spelled.filter(exists)
    }
    const paths = [...spelled, ...followedBy(wildcardParents, '+')]
    if (depth === levels.length - 1) yield* stored(paths)
    parents = followedBy(paths, '/').filter(exists)
  }
  yield* stored(followedBy(parents, '#'))
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return asBuffer(key).subarray(0, prefix.length).equals(prefix)
}
