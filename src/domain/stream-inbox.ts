/**
 * Builds the receiver names in the routes of streams. A name is U+0001 and the letter `t`, followed by
 * `stream name/stream id/partition count`.
 *
 * The routes have the receiver kind `inbox`, but no inbox with this name exists. No client id can start with U+0001;
 * connectors use it with `c`, and shared subscriptions with `o` or `s`. Stored routes depend on these names.
 */
import type { InboxId } from './ids.ts'

const STREAM_MARK = '\u0001t'

interface StreamName {
  name: string
  id: string
  partitions: number
}

export function streamInbox({ name, id, partitions }: StreamName): InboxId {
  return `${STREAM_MARK}${name}/${id}/${partitions}` as InboxId
}

export function isStreamInbox(inbox: string): boolean {
  return inbox.charCodeAt(0) === 1 && inbox.charCodeAt(1) === 0x74
}

export function parseStreamInbox(inbox: string): StreamName {
  const [name = '', id = '', partitions] = inbox.slice(STREAM_MARK.length).split('/')
  return { name, id, partitions: Number(partitions) }
}

/** A stream has no client id. Returns the substitute that is shown for it, for example in events. */
export function streamClientId(name: string): string {
  return `$stream/${name}`
}
