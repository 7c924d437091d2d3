/** What `pub` can tell about a topic without the broker. The tenant's settings decide, so nothing is refused here. */
import { asCivil } from '../../../base/time/civil-time.ts'
import { innerTopic, isDelayedTopic, parseDelayedTopic } from '../../../delayed/index.ts'
import { isPresenceTopic } from '../../../domain/presence.ts'
import { SPARKPLUG_PREFIX } from '../../../domain/sparkplug.ts'

/** Returns the reason why the broker would refuse a publish from any client, or null if none is known. */
export function likelyRefusal(topic: string): string | null {
  if (!isDelayedTopic(topic)) return isReserved(topic) ? 'The topic is reserved for the broker' : null
  const parsed = parseDelayedTopic(topic, asCivil(Date.now()))
  return parsed instanceof Error ? parsed.message : likelyRefusal(innerTopic(topic))
}

/** Returns a warning if the topic has a prefix that only subscriptions have. */
export function subscriptionPrefixWarning(topic: string): string | null {
  const prefix = /^\$(?:stream|o?share)\//.exec(isDelayedTopic(topic) ? innerTopic(topic) : topic)?.[0]
  return prefix === undefined ? null : `${prefix} is a prefix for subscribing: publish to the topic without it`
}

function isReserved(topic: string): boolean {
  return /^\$(?:SYS|events)(?:\/|$)/.test(topic) || isPresenceTopic(topic) || topic.startsWith(SPARKPLUG_PREFIX)
}
