/**
 * Delivers a message to this node's clean-session subscribers, whether it was published here or on another node.
 *
 * Hot path: allocates nothing for plain subscribers (bench: `pairs`, `fan-out`).
 */

import { CLEAN_SESSIONS } from '../../inbox/index.ts'
import type { TenantId } from '../../model/ids.ts'
import { type Fanout, withoutNoLocal } from './fanout.ts'
import type { Publication } from './publication.ts'
import type { LocalTarget, Subscriber } from './subscriber.ts'

export function deliverLocal(publication: Publication, fanout: Fanout): void {
  const { identity } = publication
  // A subscription that began after the first delivery does not get the repeat, which may be older than what it has seen.
  if (identity !== null && fanout.targets.length > 0 && !fanout.repeats.admit(fanout.tenant, identity, CLEAN_SESSIONS))
    return
  if (!mayFanOut(fanout, publication.payloadBytes, 1, publication.topic, publication.qos)) return
  if (publication.qos !== 0 || publication.retain || fanout.watch.messages) {
    const targets = fanout.targets
    for (let i = 0; i < targets.length; i++) deliverTo(publication, targets[i]!)
    return
  }
  if (fanout.plain3.length > 0) sendPlain(fanout.tenant, publication, fanout.plain3, 4)
  if (fanout.plain5.length > 0) sendPlain(fanout.tenant, publication, fanout.plain5, 5)
  const special = fanout.special
  for (let i = 0; i < special.length; i++) deliverTo(publication, special[i]!)
}

/**
 * Checks that sending `bytes` to every subscriber stays within the tenant's fan-out rate limit, and charges the limit.
 * Otherwise returns false and counts the messages as dropped for every subscriber.
 */
export function mayFanOut(
  { targets, rate }: Fanout,
  bytes: number,
  count: number,
  topic: string,
  qos: number,
): boolean {
  if (targets.length === 0 || rate.take(bytes * targets.length)) return true
  for (const { subscriber } of targets) subscriber.dropped(count, 'quota', topic, qos)
  return false
}

export function deliverTo(publication: Publication, target: LocalTarget): void {
  if (target.noLocal && target.subscriber.clientId === publication.publisher) {
    const reduced = withoutNoLocal(target)
    if (reduced !== null) target.subscriber.deliver(publication, reduced)
    return
  }
  target.subscriber.deliver(publication, target)
}

function sendPlain(
  tenant: TenantId,
  publication: Publication,
  subscribers: readonly Subscriber[],
  version: 4 | 5,
): void {
  const template = publication.template(version, false)
  const size = template.end - template.start
  let taken = 0
  for (let i = 0; i < subscribers.length; i++) {
    taken += sendQos0(subscribers[i]!, template.buffer, template.start, size, 1, publication.topic)
    if (subscribers[i]!.streaming) subscribers[i]!.noteLive(publication.topic, publication.timestamp)
  }
  subscribers[0]!.traffic.send(tenant, 0, taken, taken * size)
}

/**
 * Appends `count` QoS 0 packets, `size` bytes in total, to a subscriber's output. Drops them if the client is too slow.
 * Returns 1 if they were sent and 0 if not, so that the caller can count the receivers.
 */
export function sendQos0(
  subscriber: Subscriber,
  buffer: Buffer,
  start: number,
  size: number,
  count: number,
  topic: string,
): 0 | 1 {
  const output = subscriber.output
  if (output.isFull(size, subscriber.outputBytesMax)) {
    subscriber.dropped(count, 'slow-consumer', topic, 0)
    return 0
  }
  if (size > subscriber.clientPacketBytesMax && count === 1) {
    subscriber.dropped(1, 'too-large', topic, 0)
    return 0
  }
  output.append(buffer, start, start + size)
  output.plainMessages += count
  return 1
}
