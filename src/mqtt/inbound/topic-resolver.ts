import { isUtf8 } from 'node:buffer'
import { REASON } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import { equalBytes, type TopicSlot } from '../routing/lookup/topic-cache.ts'
import type { Topics } from '../routing/lookup/topics.ts'
import { InboundAliases, ORDINARY_ALIAS_BYTES } from '../session/topic-alias.ts'
import { view } from './packet-loader.ts'

/** The memory of a topic slot and its match, besides the copies of the topic. */
const SLOT_BYTES = 500

function bytesOf(slot: TopicSlot | null | undefined): number {
  return slot ? SLOT_BYTES + 3 * slot.bytes.length : 0
}

/** Why a well-formed PUBLISH is unacceptable. */
export class Violation {
  readonly reasonCode: number
  readonly reason: string

  constructor(reasonCode: number, reason: string) {
    this.reasonCode = reasonCode
    this.reason = reason
  }
}

/** Finds the topic of one client's current PUBLISH, by its bytes or by its topic alias. */
export class TopicResolver {
  readonly #client: ClientInfo
  readonly #topics: Topics
  #last: TopicSlot | null = null
  /** The topic aliases that the client has set, allocated on first use. An alias maps to null if its name was refused. */
  #aliases: InboundAliases<TopicSlot | null> | null = null
  #aliasBytes = 0

  constructor(client: ClientInfo, topics: Topics) {
    this.#client = client
    this.#topics = topics
  }

  /** The memory of the topics that it keeps, beyond what any connection may have. */
  get bytes(): number {
    return Math.max(0, this.#aliasBytes + bytesOf(this.#last) - ORDINARY_ALIAS_BYTES)
  }

  /** @param isQueued see {@link Topics.find} */
  resolve(isQueued: boolean): TopicSlot | Violation {
    return view.topicAlias === 0 ? this.#find(isQueued) : this.#resolveAlias()
  }

  #find(isQueued: boolean): TopicSlot | Violation {
    const last = this.#last
    if (last?.entry.alive && equalBytes(last.bytes, view.buffer, view.topicStart, view.topicEnd)) return last
    const found = this.#topics.find(this.#client.tenant, view.buffer, view.topicStart, view.topicEnd, isQueued)
    if (typeof found === 'number') return new Violation(found, 'The topic name is not valid')
    this.#last = found
    return found
  }

  #resolveAlias(): TopicSlot | Violation {
    const { topicAliasMax } = this.#client.session.agreement!
    if (topicAliasMax > 0) this.#aliases ??= new InboundAliases(topicAliasMax)
    if (view.topicStart < view.topicEnd) {
      const found = this.#find(false)
      const slot = found instanceof Violation ? null : found
      // Update the topic alias even if the topic name was refused, so that the alias no longer maps to its old topic
      // (MQTT 5.0 3.3.2.3.4).
      const replaced = this.#aliases?.get(view.topicAlias)
      const isSet = this.#aliases?.set(view.topicAlias, slot)
      if (isSet) this.#aliasBytes += bytesOf(slot) - bytesOf(replaced)
      if (isSet || slot === null) return found
    } else {
      const known = this.#aliases?.get(view.topicAlias)
      if (known === null)
        return new Violation(REASON.TOPIC_NAME_INVALID, 'The topic alias refers to an invalid topic name')
      if (known !== undefined) return known.entry.alive ? known : this.#renew(known)
      if (view.topicAlias <= topicAliasMax)
        return new Violation(REASON.PROTOCOL_ERROR, 'The topic alias has not been set')
    }
    return new Violation(REASON.TOPIC_ALIAS_INVALID, 'The topic alias exceeds the Topic Alias Maximum')
  }

  /** Refreshes the cached subscribers of a topic alias, after the matching subscriptions have changed. */
  #renew(slot: TopicSlot): TopicSlot {
    const fresh = { ...slot, entry: this.#topics.match(this.#client.tenant, slot.entry.topic) }
    this.#aliases!.set(view.topicAlias, fresh)
    return fresh
  }
}

/** Checks the current PUBLISH against the tenant's settings, such as the maximum QoS. Returns null if it obeys them. */
export function checkSettings({ session }: ClientInfo, slot: TopicSlot): Violation | null {
  const settings = session.settings!
  if (view.qos > settings.maximumQos) {
    return new Violation(REASON.QOS_NOT_SUPPORTED, 'The QoS exceeds the Maximum QoS') // [MQTT-3.2.2-11]
  }
  if (view.retain && !settings.retainEnabled) {
    return new Violation(REASON.RETAIN_NOT_SUPPORTED, 'Retained messages are disabled') // [MQTT-3.2.2-14]
  }
  if (slot.hasControlCharacters && settings.rejectControlCharacters) {
    return new Violation(REASON.TOPIC_NAME_INVALID, 'The topic name contains a control character or a non-character')
  }
  const checked = view.payloadFormat === 1 && settings.payloadFormatValidation
  // Unlike a protocol string, a UTF-8 payload may contain U+0000 (MQTT 5.0 3.3.2.3.2).
  if (!checked || isUtf8(view.buffer.subarray(view.payloadStart, view.end))) return null
  return new Violation(
    REASON.PAYLOAD_FORMAT_INVALID,
    'The payload is not valid UTF-8, although its Payload Format Indicator is 1',
  )
}
