import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { type Message, remainingExpirySeconds } from '../../base/message.ts'
import { PublishOut, publishSize } from '../../mqtt/codec/encode-publish.ts'
import { decodeForwarded, encodeForwarded } from '../../mqtt/codec/message-properties.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { describeReasonCode, type MqttClient } from '../../mqtt-client/client.ts'
import type { Connector, OutboundMessage, SendLimits, SendResult } from '../contract.ts'
import type { MqttDefinition } from './definition.ts'
import { TopicMapping } from './mapping.ts'
import { HOPS_MAX, ORIGIN_PROPERTY, originMark, originMarks } from './origin.ts'

const BATCH_MESSAGES_MAX = 256
const BATCH_BYTES_MAX = 1024 * 1024
const ROUTES_CACHED_MAX = 1024

/**
 * The reason codes which mean that the remote broker will never accept this message. Every other failure is retried.
 */
const PERMANENT: ReadonlySet<unknown> = new Set([
  REASON.NOT_AUTHORIZED,
  REASON.TOPIC_NAME_INVALID,
  REASON.PACKET_TOO_LARGE,
  REASON.PAYLOAD_FORMAT_INVALID,
  REASON.RETAIN_NOT_SUPPORTED,
  REASON.QOS_NOT_SUPPORTED,
])

/**
 * The state that an MQTT bridge keeps across reconnects about a batch that it failed to send. It lets the retry skip
 * messages that were already delivered, and find a message that always fails.
 */
export class RetryState {
  /**
   * The send results that are already known, by message id. When a failed batch is retried, these messages are skipped.
   */
  readonly results = new Map<string, SendResult>()
  /** True if the retry sends one message at a time, to find out which message makes the remote broker disconnect. */
  isolate = false
  failingId = ''
  attempts = 0
}

/** The result of sending one message to the remote broker. An Error means that the message must be sent again. */
type Outcome = SendResult | Error

/**
 * How messages on one local topic are published to the remote broker. `mark` is sent as a user property, so that a
 * message that loops back to this broker is recognized.
 */
interface Route {
  topic: Buffer
  qos: number
  retain: boolean
  mark: string
  encodedMark: Uint8Array
}

/**
 * Sends a bridge's messages to the remote MQTT broker, in ordered batches over one connection. It respects that
 * broker's limits.
 */
export class Sender {
  readonly limits: SendLimits
  readonly #client: MqttClient
  readonly #connector: Connector<MqttDefinition>
  readonly #clock: Clock
  readonly #retry: RetryState
  readonly #mapping: TopicMapping
  readonly #routes = new Map<string, Route>()
  readonly #packet = new PublishOut()
  /**
   * `#written` settles once the latest batch of messages has been written to the remote broker. `#finished` settles
   * once the results of that batch are known.
   */
  #written: Promise<unknown> = Promise.resolve()
  #finished: Promise<unknown> = Promise.resolve()
  /** Set once sending a message has failed. No later message is then sent, because it would overtake the failed one. */
  #failure: Error | null = null

  constructor(client: MqttClient, connector: Connector<MqttDefinition>, clock: Clock, retry: RetryState) {
    const { inFlightMax, out, protocol } = connector.definition
    this.#client = client
    this.#connector = connector
    this.#clock = clock
    this.#retry = retry
    this.#mapping = new TopicMapping(
      [...out, ...(connector.formerDefinitions ?? []).flatMap((former) => former.out)],
      'out',
    )
    this.#packet.version = protocol === 5 ? 5 : 4
    // Split the allowance of `inFlightMax` unacknowledged messages into several batches, so that sending continues
    // while the oldest batch waits for acknowledgements.
    const messagesMax = Math.min(BATCH_MESSAGES_MAX, Math.ceil(inFlightMax / 4), 8 * client.limits.receiveMaximum)
    const window = Math.min(inFlightMax, Math.max(client.limits.receiveMaximum, 2 * messagesMax))
    this.limits = { messagesMax, bytesMax: BATCH_BYTES_MAX, batchesMax: Math.floor(window / messagesMax) }
  }

  send(batch: readonly OutboundMessage[]): Promise<SendResult[]> {
    const previous = this.#finished
    const written = this.#written.then(() => this.#write(batch))
    const finished = Promise.all([written.then((outcomes) => Promise.all(outcomes)), previous]).then(([outcomes]) =>
      this.#finish(batch, outcomes),
    )
    this.#written = written
    this.#finished = finished
    return finished
  }

  async #write(batch: readonly OutboundMessage[]): Promise<(Outcome | Promise<Outcome>)[]> {
    const client = this.#client
    const { results, isolate } = this.#retry
    const outcomes: (Outcome | Promise<Outcome>)[] = []
    const qos0: number[] = []
    for (const { id, message } of batch) {
      if (!client.canPublish) await client.ready()
      const known = results.get(id)
      const outcome = known === undefined ? (this.#failure ?? this.#prepare(message)) : known
      if (outcome !== undefined) {
        outcomes.push(outcome)
        continue
      }
      const { qos } = this.#packet
      const acknowledged = client.forward(this.#packet).then(this.#onAcknowledgement, this.#onFailure)
      if (isolate) {
        outcomes.push(await (qos === 0 ? this.#barrier() : acknowledged))
      } else {
        if (qos === 0) qos0.push(outcomes.length)
        outcomes.push(acknowledged)
      }
    }
    if (qos0.length > 0) {
      const barrier = this.#barrier()
      for (const index of qos0) outcomes[index] = barrier
    }
    return outcomes
  }

  /** QoS 0 has no acknowledgement, so a PINGRESP confirms that the remote broker has read the messages. */
  #barrier(): Promise<Outcome> {
    return this.#client.settled().then(() => null, this.#onFailure)
  }

  readonly #onAcknowledgement = (reasonCode: number): Outcome => {
    if (reasonCode < REASON.UNSPECIFIED_ERROR) return null
    const reason = `The remote broker refused the message: ${describeReasonCode(reasonCode)}`
    return PERMANENT.has(reasonCode) ? { rejected: reason } : this.#onFailure(new BrokerError('OVERLOADED', reason))
  }

  readonly #onFailure = (error: Error): Error => {
    this.#failure ??= error
    return error
  }

  /**
   * Records that the bridge is closing the connection on purpose. The resulting send failures then do not count as
   * failed attempts of any message.
   */
  cancel(): void {
    this.#failure ??= new BrokerError('CANCELLED', 'The bridge closed its connection to the remote broker')
  }

  /**
   * Returns one result per message of a batch that was sent to the remote broker. If a message failed, prepares the
   * batch for a retry and throws that message's error. All earlier batches must have succeeded.
   */
  #finish(batch: readonly OutboundMessage[], outcomes: readonly Outcome[]): SendResult[] {
    const retry = this.#retry
    const failed = outcomes.findIndex((outcome) => outcome instanceof Error)
    if (failed < 0) {
      if (retry.results.size > 0) for (const { id } of batch) retry.results.delete(id)
      retry.isolate = false
      return outcomes as SendResult[]
    }
    for (let i = 0; i < failed; i++) retry.results.set(batch[i]!.id, outcomes[i] as SendResult)
    const error = outcomes[failed] as BrokerError
    if ((this.#failure as BrokerError).code !== 'CANCELLED') this.#blame(batch[failed]!.id, error)
    throw error
  }

  /**
   * Counts a failed attempt to send a message. After a permanent error or the last allowed attempt, the message becomes
   * a dead letter and is not sent again.
   */
  #blame(id: string, error: BrokerError): void {
    const retry = this.#retry
    const { attemptsMax } = this.#connector.definition
    const permanent = PERMANENT.has(error.hint)
    if (!permanent && attemptsMax === null) return
    // The connection broke. One of the messages in flight may have made the remote broker disconnect, so retry them one
    // at a time to find out which.
    if (error.code === 'UNAVAILABLE' && !retry.isolate) {
      retry.isolate = true
      return
    }
    retry.attempts = retry.failingId === id ? retry.attempts + 1 : 1
    retry.failingId = id
    if (permanent || retry.attempts >= attemptsMax!) retry.results.set(id, { rejected: error.message })
  }

  /**
   * Builds the PUBLISH for `message` in a reused packet object. Returns undefined if the packet is ready to send.
   * Otherwise returns the message's final result, for example when it has expired.
   */
  #prepare(message: Message): SendResult | undefined {
    const route = this.#routeOf(message.topic)
    if (route === null) return { rejected: 'No outbound rule maps the topic to a valid remote topic' }
    const packet = this.#packet
    packet.messageExpirySeconds = remainingExpirySeconds(message, this.#clock.now())
    if (packet.messageExpirySeconds === 0) return null
    if (message.properties.length === 0) {
      packet.setForwarded(route.encodedMark)
    } else {
      const marks = originMarks(decodeForwarded(message.properties).userProperties)
      if (marks.includes(route.mark)) return null
      if (marks.length >= HOPS_MAX) return { rejected: `The message has crossed ${HOPS_MAX} bridges: check for a loop` }
      packet.setForwarded(Buffer.concat([message.properties, route.encodedMark]))
    }
    packet.qos = Math.min(message.qos, route.qos)
    packet.retain = message.retain && route.retain
    packet.setTopic(route.topic)
    packet.setPayload(message.payload)
    const bytes = publishSize(packet)
    const bytesMax = Math.min(
      this.#client.limits.maximumPacketBytes,
      this.#connector.definition.packetBytesMax ?? Infinity,
    )
    return bytes > bytesMax
      ? { rejected: `The packet has ${bytes} bytes, but the remote broker accepts at most ${bytesMax}` }
      : undefined
  }

  #routeOf(localTopic: string): Route | null {
    const cached = this.#routes.get(localTopic)
    if (cached !== undefined) return cached
    const mapped = this.#mapping.map(localTopic)
    if (mapped === null) return null
    const { maximumQos, retainAvailable } = this.#client.limits
    const mark = originMark(this.#connector.id, mapped.topic)
    const route = {
      topic: Buffer.from(mapped.topic),
      qos: Math.min(mapped.rule.qos, maximumQos),
      retain: mapped.rule.retain && retainAvailable,
      mark,
      encodedMark: encodeForwarded({ userProperties: [[ORIGIN_PROPERTY, mark]] }),
    }
    if (this.#routes.size >= ROUTES_CACHED_MAX) this.#routes.clear()
    this.#routes.set(localTopic, route)
    return route
  }
}
