/** The rule by which the CLI and the console name a connector. It imports nothing, so that a browser can run it. */

interface ListedConnector {
  state: string
  paused: boolean
  backlog: { messages: number } | null
  lastError: object | null
  refusal: string | null
}

/**
 * True if a connector or one of its rules is not working, or messages wait for a paused one. That of a suspended tenant is
 * expected to wait.
 */
export function isConnectorDown({ state, paused, backlog, lastError, refusal }: ListedConnector): boolean {
  if (state === 'paused') return paused && (backlog?.messages ?? 0) > 0
  if (refusal) return true
  if (state === 'starting' || state === 'connecting') return lastError !== null
  return state !== 'connected'
}
