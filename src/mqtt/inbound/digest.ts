// Digests distinguish the retransmission of a QoS 2 publish from a new message that reuses its packet id. Sessions store
// them, so their results must never change.

import { hashBytes, hashText, murmurFinish, murmurStep } from '../../base/bytes/hash.ts'
import type { Message } from '../../domain/message.ts'
import type { PublishDigests } from '../../inbox/index.ts'

/** Returns both unsigned 32-bit digests of topic and payload. It reads the payload once. */
export function digestsOf({ topic, payload }: Message): PublishDigests {
  const ofTopic = hashText(topic)
  const ofPayload = hashBytes(payload, 0, payload.length)
  return { sound: murmurFinish(murmurStep(murmurStep(0, ofTopic), ofPayload)), former: (ofTopic ^ ofPayload) >>> 0 }
}

/**
 * Returns the digest that releases up to 0.7.0 use. It is 0 whenever the payload equals the topic, and stays the same if
 * the two are swapped.
 */
export function digestOf(message: Message): number {
  return digestsOf(message).former
}
