/** The delayed messages that were not published when they were due. Each tenant has one queue of them. */
import type { DelayedMessage } from '../../delayed/index.ts'
import { deadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetterClient, InboxKey } from '../../inbox/index.ts'
import { encodeRetry } from '../dead-letters/republish.ts'

export type DeadLetterStore = Pick<DeadLetterClient, 'isEnabled' | 'add'>

export function deadLetterKey(tenant: TenantId): InboxKey {
  return { tenant, inbox: deadLetterInbox({ kind: 'delayed', name: '' }) }
}

/** The message's timestamp must be its due time, from which its expiry counts. A repeated call stores nothing. */
export async function addDeadLetter(
  store: DeadLetterStore,
  { tenant, id, message, sender }: DelayedMessage,
  reason: 'overdue' | 'unpublishable',
  cause: string,
): Promise<void> {
  const context = encodeRetry({ user: sender?.user ?? '', outputs: [] })
  await store.add(deadLetterKey(tenant), message, { reason, cause, context, id })
}
