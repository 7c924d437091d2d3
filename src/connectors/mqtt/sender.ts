import { BrokerError } from '../../base/errors.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { describeReasonCode, type MqttClient } from '../../mqtt-client/client.ts'
import {
  type Connector,
  nextInOtherTopics,
  type OutboundMessage,
  type SendLimits,
  type SendResult,
} from '../contract.ts'
import type { MqttDefinition } from './definition.ts'
import { PublishBuilder } from './publish-builder.ts'
import { type Failure, type Outgoing, PERMANENT, type RetryState } from './retry-state.ts'

const BATCH_MESSAGES_MAX = 256
const BATCH_BYTES_MAX = 1024 * 1024
/**
 * The limits while one message keeps failing. Batches of one let the runner see each result, and a long line of them
 * offers later messages with which to check the link.
 */
const SUSPECT_LIMITS: SendLimits = { messagesMax: 1, bytesMax: BATCH_BYTES_MAX, batchesMax: 4_096 }
const PING_INTERVAL_MS = 50

/** The result of sending one message to the remote broker. An Error means that the message must be sent again. */
type Outcome = SendResult | Error

/**
 * Sends a bridge's messages to the remote MQTT broker, in ordered batches over one connection. {@link RetryState}
 * decides what follows from a failure.
 */
export class Sender {
  readonly #limits: SendLimits
  readonly #client: MqttClient
  readonly #timeoutMs: number
  readonly #clock: Clock
  readonly #retry: RetryState
  readonly #builder: PublishBuilder
  /** The batches that have no results yet, in order. */
  readonly #batches = new Set<readonly OutboundMessage[]>()
  /**
   * `#written` settles once the latest batch of messages has been written to the remote broker. `#finished` settles
   * once the results of that batch are known.
   */
  #written: Promise<unknown> = Promise.resolve()
  #finished: Promise<unknown> = Promise.resolve()
  /** Set once sending a message has failed. No later message is then sent, because it would overtake the failed one. */
  #failure: Error | null = null
  /** Whether the retry state already knows of the failure. */
  #isReported = false
  #isCancelled = false

  constructor(client: MqttClient, connector: Connector<MqttDefinition>, clock: Clock, retry: RetryState) {
    const { inFlightMax, timeoutMs } = connector.definition
    this.#client = client
    this.#timeoutMs = timeoutMs
    this.#clock = clock
    this.#retry = retry
    this.#builder = new PublishBuilder(connector, client.limits, clock)
    // Split the allowance of `inFlightMax` unacknowledged messages into several batches, so that sending continues
    // while the oldest batch waits for acknowledgements.
    const messagesMax = Math.min(BATCH_MESSAGES_MAX, Math.ceil(inFlightMax / 4), 8 * client.limits.receiveMaximum)
    const window = Math.min(inFlightMax, Math.max(client.limits.receiveMaximum, 2 * messagesMax))
    this.#limits = { messagesMax, bytesMax: BATCH_BYTES_MAX, batchesMax: Math.floor(window / messagesMax) }
  }

  get limits(): SendLimits {
    return this.#retry.hasSuspect ? SUSPECT_LIMITS : this.#limits
  }

  send(batch: readonly OutboundMessage[]): Promise<SendResult[]> {
    const previous = this.#finished
    const startMs = this.#clock.monotonic()
    this.#batches.add(batch)
    // After a suspect is delivered, more batches are pending than `inFlightMax` allows, so they go one at a time.
    const turn = this.#batches.size > this.#limits.batchesMax ? previous : this.#written
    const written = turn.then(() => this.#write(batch, previous))
    const finished = Promise.all([written.then((outcomes) => Promise.all(outcomes)), previous]).then(([outcomes]) =>
      this.#finish(batch, outcomes, startMs),
    )
    this.#written = written
    this.#finished = finished
    return finished
  }

  /** Records that the bridge is closing the connection. Only a message that has waited long is then suspected. */
  cancel(): void {
    this.#isCancelled = this.#failure === null
    this.#failure ??= new BrokerError('CANCELLED', 'The bridge closed its connection to the remote broker')
  }

  async #write(batch: readonly OutboundMessage[], previous: Promise<unknown>): Promise<(Outcome | Promise<Outcome>)[]> {
    const client = this.#client
    const { packet, outgoing } = this.#builder
    const outcomes: (Outcome | Promise<Outcome>)[] = []
    const qos0: number[] = []
    const confirmQos0 = (): void => {
      if (qos0.length === 0) return
      const barrier = this.#barrier()
      for (const index of qos0.splice(0)) outcomes[index] = barrier
    }
    for (const outbound of batch) {
      if (!client.canPublish) await client.ready()
      const outcome = this.#prepare(outbound)
      if (outcome !== undefined) {
        outcomes.push(outcome)
      } else if (this.#retry.mustSendAlone(outgoing)) {
        const message = { ...outgoing }
        confirmQos0()
        await Promise.all([previous, ...outcomes])
        outcomes.push(this.#failure ?? (await this.#sendAlone(outbound, message)))
      } else {
        if (packet.qos === 0) qos0.push(outcomes.length)
        outcomes.push(client.forward(packet).then(this.#onAcknowledgement, this.#onFailure))
      }
    }
    confirmQos0()
    return outcomes
  }

  /** Returns undefined if the builder's packet is ready to send, and otherwise the outcome of the message. */
  #prepare(outbound: OutboundMessage): Outcome | undefined {
    const known = this.#retry.resultOf(outbound.id)
    if (known !== undefined) return known
    const outcome = this.#failure ?? this.#builder.build(outbound)
    const { outgoing } = this.#builder
    if (outcome !== undefined || outgoing.traits.length === 0) return outcome
    return this.#retry.refusalOf(outgoing, this.#clock.monotonic())
  }

  /** Sends a message while no other is in flight, after checking the link if the message has failed before. */
  async #sendAlone(outbound: OutboundMessage, message: Outgoing): Promise<Outcome> {
    const retry = this.#retry
    const check = retry.checkFor(message)
    if (check !== null) {
      const error = (await this.#ping(check.pingMs)) ?? (await this.#sendWitness(outbound, check.excludedWitnesses))
      this.#isReported ||= error !== null
      if (error !== null) return error
    }
    const result = this.#prepare(outbound)
    if (result !== undefined) return result
    const startMs = this.#clock.monotonic()
    const outcome = await this.#exchange(check !== null)
    const nowMs = this.#clock.monotonic()
    if (outcome === null) retry.acceptedAlone(message, nowMs)
    if (!(outcome instanceof Error)) return outcome
    const failure = this.#describe(outcome, nowMs - startMs)
    if (failure !== null) retry.failedAlone(message, failure, check !== null, nowMs)
    this.#isReported = true
    return outcome
  }

  /** Pings the remote broker for `durationMs`. Returns the error if the connection breaks. */
  async #ping(durationMs: number): Promise<Error | null> {
    const clock = this.#clock
    const untilMs = clock.monotonic() + Math.min(durationMs, this.#timeoutMs / 4)
    for (;;) {
      const error = await this.#barrier()
      if (error !== null) this.#retry.pingFailed(clock.monotonic())
      if (error !== null || clock.monotonic() >= untilMs) return error
      await sleep(clock, PING_INTERVAL_MS)
    }
  }

  /**
   * Sends a later message ahead of the suspect, if there is one, to see whether the remote broker accepts any. Returns
   * the error if that fails.
   */
  async #sendWitness(suspect: OutboundMessage, excluded: ReadonlySet<string> | null): Promise<Error | null> {
    const { packet, outgoing } = this.#builder
    if (excluded === null || this.#prepare(suspect) !== undefined) return null
    const { qos } = packet
    const isBusy = this.#retry.hasBusySuspect
    for (const { outbound, keepsOrder } of this.#witnessesFor(suspect, isBusy && excluded.size > 0)) {
      if (excluded.has(outbound.id) || this.#prepare(outbound) !== undefined) continue
      // A busy suspect is never rejected without a witness, so any message must be able to serve as one.
      if (isBusy && packet.qos < qos) packet.qos = qos
      if (!isBusy && (packet.qos < qos || !this.#retry.isPlain(outgoing))) continue
      const outcome = await this.#exchange(true)
      if (outcome instanceof Error) {
        this.#retry.witnessFailed(outbound.id)
        return outcome
      }
      if (outcome === null) this.#retry.witnessAccepted()
      // A witness that overtook a message of its own topic is sent again in its turn, so that it still arrives last.
      // The witness of a busy suspect is needed again for the next strike.
      if ((keepsOrder && !isBusy) || outcome !== null) this.#retry.record(outbound.id, outcome)
      return null
    }
    this.#retry.witnessesExhausted()
    return null
  }

  /** Returns the unsent messages behind the suspect: first those that are next in their topic, and small ones first. */
  #witnessesFor(
    suspect: OutboundMessage,
    prefersNewest: boolean,
  ): { outbound: OutboundMessage; keepsOrder: boolean }[] {
    const pending = [...this.#batches].flat()
    const later = pending.slice(pending.indexOf(suspect) + 1).filter(({ id }) => this.#retry.resultOf(id) === undefined)
    const inOrder = new Set(nextInOtherTopics(suspect, later))
    const witnesses = later
      .map((outbound) => ({ outbound, keepsOrder: inOrder.has(outbound), bytes: outbound.message.payload.length }))
      .filter(({ keepsOrder }) => keepsOrder || this.#retry.needsWitness)
    if (prefersNewest) witnesses.reverse()
    return witnesses.sort((a, b) => Number(b.keepsOrder) - Number(a.keepsOrder) || a.bytes - b.bytes)
  }

  /**
   * Sends the builder's packet and waits for its outcome.
   * @param isShort whether to wait for only a part of the batch's timeout, which a check of the link has to share
   */
  async #exchange(isShort: boolean): Promise<Outcome> {
    const { packet } = this.#builder
    const { qos } = packet
    const waitMs = Math.ceil(this.#timeoutMs / 3)
    const giveUp = (): void => {
      this.#failure ??= new BrokerError('TIMEOUT', `The remote broker did not acknowledge it within ${waitMs} ms`)
      this.#client.abort(`The remote broker did not acknowledge a message within ${waitMs} ms`)
    }
    const cancel = isShort ? this.#clock.after(waitMs, giveUp) : null
    const acknowledged = this.#client.forward(packet).then(this.#onAcknowledgement, this.#onFailure)
    const outcome = await (qos === 0 ? this.#barrier() : acknowledged)
    cancel?.()
    return outcome
  }

  /** QoS 0 has no acknowledgement, so a PINGRESP confirms that the remote broker has read the messages. */
  #barrier(): Promise<Error | null> {
    return this.#client.settled().then(() => null, this.#onFailure)
  }

  readonly #onAcknowledgement = (reasonCode: number): Outcome => {
    if (reasonCode < REASON.UNSPECIFIED_ERROR) return null
    const reason = `The remote broker refused the message: ${describeReasonCode(reasonCode)}`
    if (PERMANENT.has(reasonCode)) return { rejected: reason, isRefusal: true }
    return this.#onFailure(new BrokerError('OVERLOADED', reason, { hint: reasonCode }))
  }

  readonly #onFailure = (error: Error): Error => {
    this.#failure ??= error
    return error
  }

  /**
   * Returns one result per message of a batch that was sent to the remote broker. If a message failed, prepares the
   * batch for a retry and throws that message's error. All earlier batches must have succeeded.
   */
  #finish(batch: readonly OutboundMessage[], outcomes: readonly Outcome[], startMs: number): SendResult[] {
    const retry = this.#retry
    const failed = outcomes.findIndex((outcome) => outcome instanceof Error)
    if (failed < 0) {
      this.#batches.delete(batch)
      for (let i = 0; i < batch.length; i++) retry.finished(batch[i]!, outcomes[i] as SendResult)
      return outcomes as SendResult[]
    }
    for (let i = 0; i < failed; i++) retry.record(batch[i]!.id, outcomes[i] as SendResult)
    const error = outcomes[failed] as Error
    const failure = this.#isReported ? null : this.#describe(error, this.#clock.monotonic() - startMs)
    if (failure === null) throw error
    // A PUBACK names its message. After a broken connection, any message in flight may be the cause.
    if (failure.isAcknowledged && this.#builder.build(batch[failed]!) === undefined) {
      retry.failedAlone({ ...this.#builder.outgoing }, failure, false, this.#clock.monotonic())
    } else {
      const pending = [...this.#batches].reduce((sum, { length }) => sum + length, 0)
      retry.failedTogether(batch[failed]!.id, pending - failed, failure, this.#clock.monotonic())
    }
    throw error
  }

  /** Returns null if the bridge itself has closed the connection, and not because of a timeout. */
  #describe(error: Error, elapsedMs: number): Failure | null {
    if (this.#isCancelled && elapsedMs < this.#timeoutMs / 2) return null
    const isTimeout = this.#isCancelled || (this.#failure as BrokerError).code === 'TIMEOUT'
    const message = this.#isCancelled ? 'The remote broker did not acknowledge the message in time' : error.message
    const { code, hint } = error as BrokerError
    return { message, reasonCode: hint ?? null, isTimeout, isAcknowledged: code === 'OVERLOADED', elapsedMs }
  }
}
