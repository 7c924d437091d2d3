/**
 * Builds the names of dead-letter queues: inboxes that hold only the dead letters of a connector, of a rule, or of a tenant's
 * delayed messages. A name is U+0001 and the letter `d`, followed by `KIND/NAME` or `KIND`. Stored data depends on it.
 */
import type { InboxId } from './ids.ts'

const MARK = '\u0001d'
const OWNER = /^(?:(connector|rule)\/(\P{Cc}{1,256})|(delayed))$/u

export interface DeadLetterOwner {
  kind: 'connector' | 'rule' | 'delayed'
  /** Empty for `delayed`. */
  name: string
}

export function deadLetterInbox({ kind, name }: DeadLetterOwner): InboxId {
  return `${MARK}${kind}${name === '' ? '' : `/${name}`}` as InboxId
}

export function isDeadLetterInbox(inbox: string): boolean {
  return inbox.startsWith(MARK)
}

/** Returns the name that operators see: `$connector/NAME`, `$rule/NAME` or `$delayed`. */
export function deadLetterQueueName(inbox: InboxId): string {
  return `$${inbox.slice(MARK.length)}`
}

/** Returns the owner in a name that operators see, or null if it is not that of a dead-letter queue. */
export function parseDeadLetterQueueName(queue: string): DeadLetterOwner | null {
  const match = queue.startsWith('$') ? OWNER.exec(queue.slice(1)) : null
  return match && { kind: (match[1] ?? match[3]) as DeadLetterOwner['kind'], name: match[2] ?? '' }
}
