import { BrokerError } from '../../base/errors.ts'
import { type Message, NO_BYTES } from '../../domain/message.ts'
import { encodeForwarded, REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import { customizedProperties } from '../inbound/user-properties.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import { packetBytes } from '../routing/publication.ts'
import { PublishAuthorizer } from '../routing/publish-authorizer.ts'
import { senderOf } from '../routing/publish-completion.ts'
import { DeviceRates } from './device-rates.ts'
import type { Device } from './login.ts'
import type { PublishOptions } from './request.ts'
import { type RequestRefused, refusedAs } from './responses.ts'

export type PublisherDependencies = Dependencies<
  'auth' | 'clock' | 'events' | 'hlc' | 'limits' | 'router' | 'userProperties'
> & { clientEvents: Pick<ClientEvents, 'published'> }

const OPEN = { state: 'open' } as const

/** Takes the payload of a request through the publish stage, as the origin `device`. */
export class DevicePublisher {
  readonly #deps: PublisherDependencies
  readonly #rates: DeviceRates

  constructor(deps: PublisherDependencies) {
    this.#deps = deps
    this.#rates = new DeviceRates(deps)
  }

  /** The limit on the PUBLISH packet that the request stands for. */
  packetBytesMax({ settings }: Device): number {
    return Math.min(settings.packetBytesMax, this.#deps.limits.packetBytesMax)
  }

  /** Resolves with the number of receivers, once every write is committed. */
  async publish(device: Device, topic: string, options: PublishOptions, payload: Buffer): Promise<number> {
    const { router, auth, clientEvents, events } = this.#deps
    const { tenant, clientId, identity, socket } = device
    const message = this.#messageOf(device, topic, options, payload)
    this.#rates.take(device, 'publishesPerSecondMax', 1)
    this.#rates.take(device, 'readBytesPerSecondMax', packetBytes(message))
    await this.#authorize(device, message)
    const report = (error: Error | null, receivers: number) => {
      const published = { topic, qos: message.qos, bytes: payload.length }
      clientEvents.published({ tenant, clientId, session: OPEN }, published, error, receivers)
    }
    try {
      // This origin never waits for a rate, so the callback runs synchronously.
      router.admit('device', tenant, message, (error) => {
        if (error) throw error
      })
      const context = { user: identity.user, sender: () => senderOf(auth, identity, socket) }
      const receivers = await router.publish('device', tenant, message, context)
      if (events.messages) report(null, receivers)
      return receivers
    } catch (error) {
      if (error instanceof BrokerError) report(error, 0)
      throw error
    }
  }

  /** Builds the message, and checks it against the tenant's settings. */
  #messageOf(device: Device, topic: string, options: PublishOptions, payload: Buffer): Message {
    const { router, hlc, clock, userProperties } = this.#deps
    const { tenant, clientId, settings } = device
    const { retain, expirySeconds, contentType } = options
    const bytes = Buffer.from(topic)
    const slot = router.topics.find(tenant, bytes, 0, bytes.length)
    if (typeof slot === 'number')
      throw refused(REASON.TOPIC_NAME_INVALID, "The topic exceeds the tenant's topic limits")
    if (slot.hasControlCharacters && settings.rejectControlCharacters) {
      throw refused(REASON.TOPIC_NAME_INVALID, 'The topic contains a control character or a non-character')
    }
    const qos = options.qos ?? (settings.maximumQos === 0 ? 0 : 1)
    if (qos > settings.maximumQos) {
      throw refused(REASON.QOS_NOT_SUPPORTED, `The tenant's maximum QoS is ${settings.maximumQos}`)
    }
    if (retain && !settings.retainEnabled) throw refused(REASON.RETAIN_NOT_SUPPORTED, 'Retained messages are disabled')
    const forwarded = { userProperties: options.userProperties, ...(contentType !== null && { contentType }) }
    const properties =
      contentType === null && options.userProperties.length === 0 ? NO_BYTES : encodeForwarded(forwarded)
    const timestamp = hlc.next(clock.now())
    const message = {
      topic: slot.entry.topic,
      payload,
      qos,
      retain,
      properties,
      expirySeconds,
      timestamp,
      publisher: clientId,
    }
    const [size, sizeMax] = [packetBytes(message), this.packetBytesMax(device)]
    if (size > sizeMax) {
      throw refused(REASON.PACKET_TOO_LARGE, `The message takes ${size} bytes, more than packetBytesMax (${sizeMax})`)
    }
    if (userProperties) {
      const publisher = { tenant, clientId, user: device.identity.user }
      message.properties = customizedProperties(userProperties, clock, publisher, message) ?? properties
    }
    return message
  }

  async #authorize({ tenant, clientId, identity: { permissions, user } }: Device, message: Message): Promise<void> {
    const { router } = this.#deps
    const authorizer = permissions.all ? null : new PublishAuthorizer(permissions)
    const decision = await router.authorize('device', tenant, message, authorizer)
    if (decision === true) return
    if (decision instanceof BrokerError) throw decision
    if (decision === null) throw refused(REASON.SERVER_UNAVAILABLE, 'Authorization is not available: retry later')
    router.reportDenied(tenant, clientId, user, message)
    const reason =
      decision === false ? 'Not authorized to publish to this topic' : 'The topic is reserved for the broker'
    throw refused(REASON.NOT_AUTHORIZED, reason)
  }
}

function refused(reasonCode: number, reason: string): RequestRefused {
  return refusedAs({ reasonCode, reason })
}
