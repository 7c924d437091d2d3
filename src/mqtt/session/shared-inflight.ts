import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Message } from '../../domain/message.ts'
import type { GroupKey } from '../../inbox/index.ts'
import type { MemoryAccount } from '../memory/account.ts'

/** A shared-subscription message that was assigned to a member of the group and that the member did not acknowledge. */
export interface UnackedSharedMessage {
  group: GroupKey
  message: Message
  /**
   * True if the message was never sent to any subscriber, because the node that it was routed to no longer had a member
   * of the shared subscription.
   */
  redirected?: boolean
}

/**
 * Returns true if it is safe to retry passing a shared subscription's message to another subscriber after `error`.
 * Either the failed attempt certainly had no effect, or the message has QoS 1, which allows duplicates.
 */
export function mayRepeat(error: Error, qos: number): boolean {
  const retry = error instanceof BrokerError ? ERRORS[error.code].retry : 'never'
  return retry === 'always' || (retry === 'idempotent' && qos === 1)
}

/** What a message counts against a clean session's limits, in addition to its topic, payload and properties. */
const MESSAGE_BYTES = 200
/** The memory of a record in {@link SharedInFlight}. */
const RECORD_BYTES = 100

export function queuedBytes({ payload, topic, properties }: Message): number {
  return MESSAGE_BYTES + payload.length + topic.length + properties.length
}

/**
 * Keeps the QoS 1 messages that a clean-session client received through shared subscriptions and has not acknowledged.
 * If the client leaves, they are sent to another member of the group. QoS 2 messages are not kept, because they must
 * not go to another member once delivery has begun [MQTT-4.8.2-5].
 */
export class SharedInFlight {
  bytes = 0
  readonly #sent = new Map<number, UnackedSharedMessage>()
  readonly #memory: MemoryAccount

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  add(packetId: number, group: GroupKey, message: Message): void {
    this.#sent.set(packetId, { group, message })
    this.bytes += queuedBytes(message)
    this.#memory.charge(RECORD_BYTES)
    this.#memory.keep(message)
  }

  done(packetId: number): void {
    const unfinished = this.#sent.get(packetId)
    if (unfinished === undefined) return
    this.#sent.delete(packetId)
    this.bytes -= queuedBytes(unfinished.message)
    this.#memory.charge(-RECORD_BYTES)
    this.#memory.drop(unfinished.message)
  }

  /**
   * Removes and returns the unacknowledged shared-subscription messages, in the order in which they were sent. `of`
   * selects the groups whose messages to take; null means all groups.
   */
  take(of: ((group: GroupKey) => boolean) | null): UnackedSharedMessage[] {
    const taken = [...this.#sent].filter(([, { group }]) => of === null || of(group))
    for (const [packetId] of taken) this.done(packetId)
    return taken.map(([, unfinished]) => unfinished)
  }
}
