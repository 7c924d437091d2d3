import type { Message } from '../../domain/message.ts'
import type { UserPropertiesPlugin } from '../../plugin/index.ts'
import { PublishView } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { TopicSlot } from '../routing/lookup/topic-cache.ts'
import { Publication } from '../routing/publication.ts'
import { customizedProperties } from './user-properties.ts'

/**
 * The PUBLISH packet that is being handled. All connections share it and `publication`, which is safe because each
 * packet is handled synchronously.
 */
export const view = new PublishView()
const publication = new Publication()

type LoaderDependencies = Dependencies<'clock' | 'hlc' | 'userProperties'>

/** Counts one client's PUBLISH packets, and turns the current one into a message with a timestamp. */
export class PacketLoader {
  receivedMessages = 0
  readonly #client: ClientInfo
  readonly #deps: LoaderDependencies
  /** Reading a clock costs as much as a tenth of a QoS 1 publish, so consecutive publishes share one reading. */
  #nowMs = 0

  constructor(client: ClientInfo, deps: LoaderDependencies) {
    this.#client = client
    this.#deps = deps
  }

  /** Adds packets to the tenant's traffic counters and rate quotas. By default, it adds the current packet. */
  count(qos = view.qos, count = 1, size = view.end - view.frameStart): void {
    this.#client.traffic.receive(this.#client.tenant, qos, count, size)
    this.receivedMessages += count
    this.#client.quota.receive(count, size)
  }

  /** Loads the current packet without copying it. The result is valid until the next packet is loaded. */
  load(slot: TopicSlot): Publication {
    const { hlc, clock, userProperties } = this.#deps
    this.#nowMs ||= clock.now()
    publication.fromView(view, this.#client.version, slot.entry.topic, this.#client.clientId, hlc.next(this.#nowMs))
    if (view.topicStart === view.topicEnd) publication.setTopicBytes(slot.bytes)
    if (userProperties) this.#customize(userProperties)
    return publication
  }

  /** Copies the current packet out of the read buffer, so that it can wait. */
  copy(slot: TopicSlot): HeldPublish {
    const { packetId, dup } = view
    return { message: this.load(slot).message(), packetId, dup }
  }

  /** Makes the next packet read the clock again. */
  forgetTime(): void {
    this.#nowMs = 0
  }

  /** Replaces the message's user properties with those that the plugin returns. */
  #customize(plugin: UserPropertiesPlugin): void {
    const { tenant, clientId, session } = this.#client
    const publisher = { tenant, clientId, user: session.identity!.user }
    const properties = customizedProperties(plugin, this.#deps.clock, publisher, publication)
    if (properties !== null) publication.fromMessage({ ...publication.message(), properties })
  }
}

/** A PUBLISH that outlives the read buffer. */
export interface HeldPublish {
  message: Message
  packetId: number
  dup: boolean
}
