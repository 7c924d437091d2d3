import type { Message } from '../../domain/message.ts'
import { isShared } from '../../domain/topic.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import { isUndecided } from '../subscriptions/acl-checks.ts'
import type { Downloads } from './downloads.ts'
import type { Device } from './login.ts'
import { RequestRefused, refusedAs } from './responses.ts'

export type RetainedDependencies = Dependencies<'events' | 'retain' | 'router' | 'table' | 'traffic'>

/** Returns a topic's retained message, with the permissions and rates of a subscription to that topic. */
export async function readRetained(
  deps: RetainedDependencies,
  downloads: Downloads,
  device: Device,
  topic: string,
): Promise<Message> {
  const { events, retain, router, table } = deps
  const { tenant, clientId } = device
  const { permissions } = device.identity
  // A shared filter would be authorized by its inner topic, which is not the one that is read.
  if (isShared(topic)) throw new RequestRefused(400, 'A shared subscription has no retained message')
  if (!router.topics.fitsLimits(tenant, topic, Buffer.byteLength(topic))) {
    throw refusedAs({ reasonCode: REASON.TOPIC_NAME_INVALID, reason: "The topic exceeds the tenant's topic limits" })
  }
  const decision = permissions.all || (await permissions.subscribe(topic, 0))
  if (isUndecided(decision)) {
    throw refusedAs({ reasonCode: REASON.SERVER_UNAVAILABLE, reason: 'Authorization is not available: retry later' })
  }
  if (decision !== true || !(permissions.all || permissions.receive(topic))) {
    events.report('subscribe.denied', tenant, clientId, REASON.NOT_AUTHORIZED, {
      filter: topic,
      qos: 0,
      user: device.identity.user,
    })
    throw refusedAs({ reasonCode: REASON.NOT_AUTHORIZED, reason: 'Not authorized to subscribe to this topic' })
  }
  const charge = (name: 'retainMatchesPerSecond' | 'retainMatchBytesPerSecond', amount: number) => {
    if (table.quotas.of(tenant).rates[name].take(amount)) return
    throw refusedAs({ reasonCode: REASON.QUOTA_EXCEEDED, reason: `The tenant has exceeded its quota ${name}Max` })
  }
  charge('retainMatchesPerSecond', 1)
  const message = await downloads.read(tenant, () => retain.get(tenant, topic))
  const traffic = deps.traffic.of(tenant)
  traffic.retainReads++
  if (message === null) throw new RequestRefused(404, 'The topic has no retained message')
  charge('retainMatchBytesPerSecond', message.payload.length)
  traffic.retainMatched++
  traffic.retainMatchedBytes += message.payload.length
  return message
}
