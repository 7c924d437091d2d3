/** The built-in auth providers. Any other value of `auth` names a module. */
export const PROVIDER_NAMES = ['none', 'builtin', 'file', 'jwt', 'http', 'postgres'] as const

/** Returns the providers that a value of `auth` selects. The configuration joins a list with commas. */
export function providerNames(auth: string): string[] {
  const names = auth.split(',')
  return names.every((name) => (PROVIDER_NAMES as readonly string[]).includes(name)) ? names : [auth]
}

/** Returns why these providers cannot share a listener, or null. */
export function checkProviderList(names: readonly string[]): string | null {
  if (names.length === 1) return null
  if (names.includes('none')) return 'none accepts every client, so it cannot be in a list'
  const repeated = names.find((name, index) => names.indexOf(name) !== index)
  if (repeated !== undefined) return `${repeated} is listed twice`
  const others = names.filter((name) => name !== 'jwt')
  const at = others.slice(0, -1).findIndex((name) => name === 'http' || name === 'postgres')
  return at < 0 ? null : `${others[at]} decides every login that reaches it, so ${others[at + 1]} cannot follow it`
}
