/** Retries the dead letters that have not passed the publish stage: the inputs of failed rules, and delayed messages. */
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { remainingExpirySeconds } from '../../domain/message.ts'
import type { Redeliver } from '../../inbox/index.ts'
import type { PublishContext, Router } from '../../mqtt/index.ts'
import type { FeatureContext } from '../descriptor.ts'

/** What a dead letter stores for its retry, as JSON. */
interface Retry {
  /** The publisher's user name, for rules. */
  user: string
  /** See `PublishContext.ownQueues`. */
  ownQueues?: string | undefined
  /** The outputs of rules that the message has had already. */
  outputs: readonly string[]
}

export function encodeRetry(retry: Retry): string {
  return JSON.stringify(retry)
}

/** Returns the id by which a repeated message is recognized as a dead letter that is stored already. */
export function idOf({ publisher, number }: NonNullable<PublishContext['dedup']>): string {
  return `${number} ${publisher}`
}

export type Republisher = (tenant: TenantId, letter: Parameters<Redeliver>[0]) => Promise<void>

/**
 * Returns a function that passes a dead letter through the current rules to the current subscribers. The message keeps its
 * timestamp, so it replaces no newer retained message, and it still expires.
 */
export function republisher(
  { clock, events, matches }: Pick<FeatureContext, 'clock' | 'events' | 'matches'>,
  router: Pick<Router, 'publish'>,
): Republisher {
  return async (tenant, { message: stored, qos, retain, failure }) => {
    if (!matches)
      throw new BrokerError('CONFLICT', 'This node routes no messages: use one with the node role mqtt or inbox')
    const message = { ...stored, qos, retain }
    if (remainingExpirySeconds(message, clock.now()) === 0)
      return events.drop('expired', tenant, message.publisher, message.topic, qos)
    const { user, ownQueues, outputs } = JSON.parse(failure.extension!.context!) as Retry
    await router.publish('api', tenant, message, { user, retried: { outputs }, ...(ownQueues && { ownQueues }) })
  }
}
