/**
 * Delivers a message to this node's clean-session subscribers, whether it was published here or on another node.
 *
 * Hot path: allocates nothing for plain subscribers (bench: `pairs`, `fan-out`).
 */

import type { TenantId } from '../../../domain/ids.ts'
import { CLEAN_SESSIONS } from '../../../inbox/index.ts'
import type { Fanout } from '../lookup/fanout.ts'
import type { Publication } from '../publication.ts'
import type { PublishCompletion } from '../publish-completion.ts'
import { deliverTo } from './local-targets.ts'
import { type Subscriber, toTarget } from './subscriber.ts'

const PLAIN = { qos: 0, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

/** @param publisher is slowed while a broadcast is delivered */
export function deliverLocal(publication: Publication, fanout: Fanout, publisher?: PublishCompletion): void {
  const { identity } = publication
  // A subscription that began after the first delivery does not get the repeat, which may be older than what it has seen.
  if (identity !== null && fanout.localCount > 0 && !fanout.repeats.admit(fanout.tenant, identity, CLEAN_SESSIONS))
    return
  if (fanout.broadcastFilters !== null) return broadcast(publication, fanout, fanout.broadcastFilters, publisher)
  if (fanout.watch.messages)
    for (const subscriber of fanout.withheld) subscriber.reportWithheld?.(publication.topic, publication.qos)
  if (!mayFanOut(fanout, publication.payloadBytes, 1, publication.topic, publication.qos)) return
  if (publication.qos !== 0 || publication.retain || fanout.watch.messages || publication.isShared) {
    const targets = fanout.targets
    for (let i = 0; i < targets.length; i++) deliverTo(publication, targets[i]!)
    return
  }
  if (fanout.plain3.length > 0) sendPlain(fanout.tenant, publication, fanout.plain3, 4)
  if (fanout.plain5.length > 0) sendPlain(fanout.tenant, publication, fanout.plain5, 5)
  const special = fanout.special
  for (let i = 0; i < special.length; i++) deliverTo(publication, special[i]!)
}

function broadcast(
  publication: Publication,
  { tenant, rate, localCount, broadcasts }: Fanout,
  filters: readonly string[],
  publisher: PublishCompletion | undefined,
): void {
  const { payloadBytes } = publication
  if (!rate.take(payloadBytes * localCount)) return broadcasts!.drop('quota', tenant, publication, localCount)
  const finished = publisher?.holding(payloadBytes)
  broadcasts!.add(tenant, filters, publication, localCount, finished && (() => finished(null)))
}

/**
 * Prepares the delivery of `bytes` to every listed subscriber, who first gets the pending broadcasts. Charges the
 * tenant's fan-out rate. If that is exceeded, returns false and counts the messages as dropped for every subscriber.
 */
export function mayFanOut(
  { tenant, targets, rate, broadcasts }: Fanout,
  bytes: number,
  count: number,
  topic: string,
  qos: number,
): boolean {
  if (broadcasts?.isPending(tenant)) for (const { subscriber } of targets) broadcasts.catchUp(tenant, subscriber)
  if (targets.length === 0 || rate.take(bytes * targets.length)) return true
  for (const { subscriber } of targets) subscriber.dropped(count, 'quota', topic, qos)
  return false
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
    const subscriber = subscribers[i]!
    // The message may have to wait, and an encoded packet cannot expire.
    if (subscriber.streaming && publication.expirySeconds >= 0) {
      subscriber.deliver(publication, toTarget(subscriber, PLAIN))
      continue
    }
    taken += subscriber.streaming
      ? subscriber.deliverPackets(
          template.buffer.subarray(template.start, template.end),
          1,
          publication.topic,
          publication.timestamp,
          publication.publisher,
        )
      : sendQos0(subscriber, template.buffer, template.start, size, 1, publication.topic)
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
  output.appendCommon(buffer, start, start + size)
  output.plainMessages += count
  output.flushIfQueueIsFull()
  return 1
}
