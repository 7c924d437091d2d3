/**
 * Validation and matching of topic names and topic filters.
 *
 * These functions work on one topic or filter at a time. {@link topicMatches} is the slow reference implementation that
 * the trie in `dist` must agree with.
 *
 * Source: MQTT 5.0 sections 4.7 (topics) and 4.8.2 (shared subscriptions).
 */

/** Maximum length of a topic name or filter in UTF-8 bytes [MQTT-4.7.3-3]. */
export const TOPIC_BYTES_MAX = 65_535

const NUL = 0x00
const HASH = 0x23
const DOLLAR = 0x24
const PLUS = 0x2b
const SLASH = 0x2f

export interface SharedFilter {
  /** The share name: not empty, without `/`, `+` and `#`. */
  group: string
  /** The topic filter of the shared subscription, without the `$share/{group}/` prefix. */
  filter: string
  /** True for `$oshare`: messages of one publisher go to one member, in order. */
  ordered: boolean
}

/** True for a topic that may be published to: not empty, no wildcard, no U+0000, at most 65,535 bytes of UTF-8. */
export function isValidTopicName(topic: string): boolean {
  if (topic.length === 0 || !fitsOnWire(topic)) return false
  for (let i = 0; i < topic.length; i++) {
    const code = topic.charCodeAt(i)
    if (code === NUL || code === HASH || code === PLUS) return false
  }
  return true
}

/**
 * True for a filter that may be subscribed to. One that begins with `$share/` or `$oshare/` must be a complete shared
 * filter [MQTT-4.8.2-1] [MQTT-4.8.2-2]; a shared filter inside a shared filter is refused.
 */
export function isValidTopicFilter(filter: string): boolean {
  if (!fitsOnWire(filter)) return false
  return isShared(filter) ? parseSharedFilter(filter) !== null : isPlainFilter(filter)
}

/** True if the filter starts with `$share/` or `$oshare/`, even if the rest is not a valid shared subscription. */
export function isShared(filter: string): boolean {
  return filter.startsWith('$share/') || filter.startsWith('$oshare/')
}

/** Parses `$share/{group}/{filter}` or `$oshare/{group}/{filter}`. Returns null for anything else. */
export function parseSharedFilter(filter: string): SharedFilter | null {
  if (!isShared(filter)) return null
  const groupStart = filter.indexOf('/') + 1
  const groupEnd = filter.indexOf('/', groupStart)
  if (groupEnd <= groupStart) return null
  const group = filter.slice(groupStart, groupEnd)
  const shared = filter.slice(groupEnd + 1)
  if (hasWildcard(group) || group.includes('\0') || isShared(shared) || !isPlainFilter(shared)) return null
  return { group, filter: shared, ordered: filter.charCodeAt(1) === 0x6f }
}

/**
 * Percent-encodes control characters and non-characters. Clients may treat a packet with one as malformed (MQTT 5.0
 * 1.5.4), as mosquitto's and Paho's do, so every string that the broker builds from a value passes through here.
 */
export function encodeDisallowed(text: string): string {
  return text.replace(/[\p{Cc}\p{Noncharacter_Code_Point}]/gu, encodeURIComponent)
}

/** Cuts a text to the size of an MQTT string, between two characters. */
export function cutToFit(text: string): string {
  if (fitsOnWire(text)) return text
  return text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(TOPIC_BYTES_MAX)).read)
}

/** True if the filter contains `+` or `#`. */
export function hasWildcard(filter: string): boolean {
  return filter.includes('+') || filter.includes('#')
}

/**
 * True if a topic filter matches a topic name. Both must be valid, and the filter must not be a shared subscription. A
 * leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1], and `a/#` also matches `a`
 * [MQTT-4.7.1-1].
 */
export function topicMatches(filter: string, topic: string): boolean {
  const head = filter.charCodeAt(0)
  if (topic.charCodeAt(0) === DOLLAR && (head === PLUS || head === HASH)) return false
  let f = 0
  let t = 0
  while (f < filter.length) {
    const code = filter.charCodeAt(f)
    if (code === HASH) return true
    if (code === PLUS) {
      while (t < topic.length && topic.charCodeAt(t) !== SLASH) t++
      f++
    } else if (t < topic.length && topic.charCodeAt(t) === code) {
      f++
      t++
    } else {
      return t === topic.length && code === SLASH && filter.charCodeAt(f + 1) === HASH
    }
  }
  return t === topic.length
}

/**
 * Checks a filter's wildcards: `#` must be the last level, and each wildcard must occupy a whole level [MQTT-4.7.1-1]
 * [MQTT-4.7.1-2].
 */
function isPlainFilter(filter: string): boolean {
  if (filter.length === 0) return false
  const last = filter.length - 1
  for (let i = 0; i <= last; i++) {
    const code = filter.charCodeAt(i)
    if (code === NUL) return false
    if (code !== HASH && code !== PLUS) continue
    if (i > 0 && filter.charCodeAt(i - 1) !== SLASH) return false
    if (i < last && (code === HASH || filter.charCodeAt(i + 1) !== SLASH)) return false
  }
  return true
}

/** A string of n UTF-16 code units has at most 3n UTF-8 bytes, so short strings need not be measured. */
function fitsOnWire(text: string): boolean {
  return text.length * 3 <= TOPIC_BYTES_MAX || Buffer.byteLength(text) <= TOPIC_BYTES_MAX
}

/** No message is routed on a topic with one of these first levels. */
const UNROUTED_LEVELS = ['$stream', '$share', '$oshare', '$delayed']

/**
 * Returns why no message could match a topic filter, or null.
 * @param ifList the advice for a text that looks like several filters
 */
export function filterProblem(filter: string, ifList: string): string | null {
  const [level = ''] = filter.split('/', 1)
  if (UNROUTED_LEVELS.includes(level)) return `must not begin with ${level}: give the topics on which messages arrive`
  return isValidTopicFilter(filter) && !/\p{Surrogate}/u.test(filter)
    ? null
    : `is not a valid topic filter: ${filter.includes(',') ? ifList : '+ and # must fill a whole level, and # must be last'}`
}
