import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Message } from '../../base/message.ts'
import type { GroupKey } from '../../inbox/index.ts'

/** A message of a shared group that its member did not finish. */
export interface Unfinished {
  group: GroupKey
  message: Message
  /** No member has seen it: it was on its way to a node whose last one left. */
  astray?: boolean
}

/** Whether it is to be given to another member again, where that failed: no member has it, or may have it twice. */
export function mayRepeat(error: Error, qos: number): boolean {
  const retry = error instanceof BrokerError ? ERRORS[error.code].retry : 'never'
  return retry === 'always' || (retry === 'idempotent' && qos === 1)
}

/** What a message costs while it is kept, beside its bytes. */
const MESSAGE_BYTES = 200

export function keptBytes({ payload, topic, properties }: Message): number {
  return MESSAGE_BYTES + payload.length + topic.length + properties.length
}

/**
 * What a member without a session was sent by its groups at QoS 1 and has not acknowledged, by packet id: another member
 * gets it where this one leaves. What was begun at QoS 2 goes to nobody else [MQTT-4.8.2-5], and is not kept.
 */
export class Share {
  bytes = 0
  readonly #sent = new Map<number, Unfinished>()

  add(packetId: number, group: GroupKey, message: Message): void {
    this.#sent.set(packetId, { group, message })
    this.bytes += keptBytes(message)
  }

  done(packetId: number): void {
    const unfinished = this.#sent.get(packetId)
    if (unfinished === undefined) return
    this.#sent.delete(packetId)
    this.bytes -= keptBytes(unfinished.message)
  }

  /** In the order in which they were sent; null: of all groups. */
  take(of: ((group: GroupKey) => boolean) | null): Unfinished[] {
    const taken = [...this.#sent].filter(([, { group }]) => of === null || of(group))
    for (const [packetId] of taken) this.done(packetId)
    return taken.map(([, unfinished]) => unfinished)
  }
}
