/**
 * Compares two topic filters as the sets of topic names that they match (MQTT 5.0 4.7).
 *
 * Both must be valid, non-shared filters. A leading wildcard does not match names that begin with `$` [MQTT-4.7.2-1],
 * and `a/#` also matches `a` [MQTT-4.7.1-1]. The empty name is treated like any other, although nothing can be
 * published to it. That makes `/#` overlap `+`, which errs towards denying.
 */

/** True if the topic filter `outer` matches every topic that the filter `inner` matches. */
export function filterCovers(outer: string, inner: string): boolean {
  if (startsWithDollar(inner) && startsWithWildcard(outer)) return false
  const o = outer.split('/')
  // Further levels of `inner` cannot change the result, and it may have thousands.
  const i = inner.split('/', o.length + 1)
  for (let at = 0; ; at++) {
    const level = o[at]
    if (level === '#') return true
    // `inner` has no more topic levels, so the filter `outer` covers it only if `outer` has none either.
    if (at === i.length) return at === o.length
    if (i[at] === '#') return at === 0 && level === '+' && o[1] === '#'
    if (at === o.length) return false
    if (level !== '+' && level !== i[at]) return false
  }
}

/** True if at least one topic is matched by both filters. */
export function filtersOverlap(a: string, b: string): boolean {
  if (startsWithDollar(a) && startsWithWildcard(b)) return false
  if (startsWithDollar(b) && startsWithWildcard(a)) return false
  const x = a.split('/')
  // Further levels of `b` cannot change the result, and it may have thousands.
  const y = b.split('/', x.length + 1)
  for (let at = 0; ; at++) {
    if (x[at] === '#' || y[at] === '#') return true
    if (at === x.length || at === y.length) return x.length === y.length
    if (x[at] !== '+' && y[at] !== '+' && x[at] !== y[at]) return false
  }
}

function startsWithDollar(filter: string): boolean {
  return filter.charCodeAt(0) === 0x24
}

function startsWithWildcard(filter: string): boolean {
  const first = filter.charCodeAt(0)
  return first === 0x2b || first === 0x23
}
