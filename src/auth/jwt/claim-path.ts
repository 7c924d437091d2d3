/**
 * Returns the claim at `path`, or undefined. A dot leads into a nested claim, as in `realm_access.roles`, unless it is
 * part of a name, as in `https://example.org/roles` or `resource_access.app.example.org.roles`. The longest name wins.
 */
export function claimAt(claims: unknown, path: string): unknown {
  if (typeof claims !== 'object' || claims === null) return undefined
  for (let end = path.length; end > 0; end = path.lastIndexOf('.', end - 1)) {
    const name = path.slice(0, end)
    if (!Object.hasOwn(claims, name)) continue
    const value = (claims as Record<string, unknown>)[name]
    const found = end === path.length ? value : claimAt(value, path.slice(end + 1))
    if (found !== undefined) return found
  }
  return undefined
}

/** Returns the claim at `path` if it is a string or a number, and otherwise null. */
export function textAt(claims: unknown, path: string): string | null {
  const value = claimAt(claims, path)
  return typeof value === 'string' || typeof value === 'number' ? String(value) : null
}

/** Returns the strings of a claim such as `groups`, which issuers write as a list or as a single string. */
export function namesAt(claims: unknown, path: string): string[] {
  return [claimAt(claims, path)].flat().filter((name) => typeof name === 'string')
}
