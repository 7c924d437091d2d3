import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Message } from '../../domain/message.ts'
import type { AwayClient, UserPropertiesPlugin } from '../../plugin/index.ts'
import { decodeForwarded, encodeForwarded } from '../codec/index.ts'

/** Returns a message's properties with the user properties that the plugin gives it, or null if it leaves them unchanged. */
export function customizedProperties(
  plugin: UserPropertiesPlugin,
  clock: Clock,
  { tenant, clientId, user }: AwayClient,
  { topic, properties }: Pick<Message, 'topic' | 'properties'>,
): Uint8Array | null {
  const given = decodeForwarded(properties)
  const { userProperties: before = [] } = given
  const after = plugin.userProperties({
    tenant,
    clientId,
    user,
    topic,
    timeMs: civilNow(clock),
    userProperties: before,
  })
  if (after === null) return null
  const userProperties = after.map(([name, value]): [string, string] => [name, value])
  return encodeForwarded({ ...given, userProperties })
}
