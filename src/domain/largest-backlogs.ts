/** Ranks queues and connectors together, for the CLI and the console. It imports nothing, so that a browser can run it. */

/** These equal the limits by which the cluster selects its largest queues. */
const LISTED_MAX = 3
const MESSAGES_MIN = 100
const BYTES_MIN = 100 * 1024

interface Named {
  tenant: string
  name: string
}

interface SizedQueue extends Named {
  kind: string
  messages: number
  bytes: number | null
  deadLetters: number
  deadLetterBytes: number | null
  offlineSeconds: number | null
}

export interface SizedConnector extends Named {
  backlog: { messages: number; bytes: number } | null
}

export interface LargeBacklog extends Named {
  /** The kind of the queue, or `connector`. */
  kind: string
  /** Both include a queue's dead letters. */
  messages: number
  bytes: number
  offlineSeconds: number | null
}

/** Returns the largest among the largest queues and the backlogs of all connectors. */
export function largestBacklogs(queues: readonly SizedQueue[], connectors: readonly SizedConnector[]): LargeBacklog[] {
  const all = queues.map(({ tenant, name, kind, offlineSeconds, ...size }): LargeBacklog => {
    const bytes = (size.bytes ?? 0) + (size.deadLetterBytes ?? 0)
    return { tenant, name, kind, messages: size.messages + size.deadLetters, bytes, offlineSeconds }
  })
  for (const { tenant, name, backlog } of connectors) {
    if (backlog === null || (backlog.messages < MESSAGES_MIN && backlog.bytes < BYTES_MIN)) continue
    all.push({
      tenant,
      name,
      kind: 'connector',
      messages: backlog.messages,
      bytes: backlog.bytes,
      offlineSeconds: null,
    })
  }
  return all.sort((a, b) => b.bytes - a.bytes).slice(0, LISTED_MAX)
}
