/** The identities and timestamps of the messages that rules make of one input. */
import type { InboxId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import type { DedupKey } from '../publish-completion.ts'
import type { Output } from '../rows.ts'

/**
 * Derives an output's identity from its input's. A queue or partition keeps one set of numbers per publisher, so each
 * rule and item is a publisher of its own, with the input's number and floor. The rule's position is not part of it,
 * because the list may change before the input is repeated. No client id can begin with U+0001 or contain U+0000.
 */
export function outputKey(input: DedupKey, { rule, item }: Pick<Output, 'rule' | 'item'>): DedupKey {
  return input && { ...input, publisher: `\u0001${rule}\0${item}\0${input.publisher}` as InboxId }
}

/**
 * Gives the retained messages of one topic ascending timestamps that end with the input's own. Counting upward instead
 * would let them replace the retained messages of the publisher's next input.
 * @param messages in the order of delivery, all with the input's timestamp
 */
export function separateTimestamps(messages: Message[]): void {
  let later: Map<string, number> | undefined
  for (let i = messages.length - 1; i >= 0; i--) {
    const message = messages[i]!
    if (!message.retain) continue
    later ??= new Map()
    const count = later.get(message.topic) ?? 0
    later.set(message.topic, count + 1)
    if (count > 0) messages[i] = { ...message, timestamp: message.timestamp - count }
  }
}
