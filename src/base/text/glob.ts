/**
 * True if `text` matches `pattern`, in which `*` matches zero or more characters.
 *
 * It never backtracks: the earliest occurrence of each part between two stars leaves the most text for the others.
 */
export function globMatches(pattern: string, text: string): boolean {
  let star = pattern.indexOf('*')
  if (star < 0) return pattern === text
  if (!text.startsWith(pattern.slice(0, star))) return false
  let at = star
  for (let next = pattern.indexOf('*', star + 1); next >= 0; next = pattern.indexOf('*', star + 1)) {
    const part = pattern.slice(star + 1, next)
    const found = text.indexOf(part, at)
    if (found < 0) return false
    at = found + part.length
    star = next
  }
  const suffix = pattern.slice(star + 1)
  return at + suffix.length <= text.length && text.endsWith(suffix)
}
