import { globMatches } from '../auth/glob.ts'

/** True if the patterns of the setting `presenceClientIds` include a client. An empty list includes all clients. */
export function isPresenceClient(patterns: readonly string[], clientId: string): boolean {
  for (const pattern of patterns) if (globMatches(pattern, clientId)) return true
  return patterns.length === 0
}
