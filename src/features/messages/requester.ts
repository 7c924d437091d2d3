import { randomBytes } from 'node:crypto'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import { decodeForwarded, REASON } from '../../mqtt/codec/index.ts'
import type { TrafficMeter } from '../../mqtt/index.ts'
import { InternalSubscriber, type LocalTable, type Router } from '../../mqtt/index.ts'
import { fromMessageJson } from '../../mqtt/message-json.ts'
import { FairPool, type Holder, type Share } from '../../rpc/access/fair-pool.ts'
import type { Message as PublishedMessage } from '../../rpc/generated/message.ts'
import { type MessageInput, type MessageOutput, quote, showMessage } from './dto.ts'
import type { ApiPublisher } from './publisher.ts'

/** Maximum requests that wait on one node. A quarter is reserved for operators. */
export const WAITING_MAX = 1_024
/** A request counts once per this many characters of its payload, because its body stays in memory while it waits. */
const PAYLOAD_UNIT = 16 * 1024
/** The default Response Topic is this prefix and a random level. It is an ordinary topic. */
const RESPONSE_PREFIX = 'flockmq/replies/'
const SUBSCRIPTION = { qos: 0, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const

/** A command to publish, and how to wait for its reply. It is sent between nodes as JSON. */
export interface CommandRequest {
  tenant: TenantId
  holder: Holder
  command: Omit<MessageInput, 'retain'>
  /** The topic on which an MQTT 3 device replies. If null, the command gets a Response Topic and Correlation Data. */
  replyTopic: string | null
  timeoutMs: number
  /** The cluster time at which another node forwarded the request. The timeout counts from then. */
  forwardedAtMs?: number
}

/** The reply, or else the topic on which none arrived, and whether the command matched a subscription. */
export type RequestOutcome = { reply: MessageOutput } | { reply: null; topic: string; isMatched: boolean }

export interface RequesterParts {
  table: Pick<LocalTable, 'subscribe' | 'unsubscribe'>
  topics: Pick<Router['topics'], 'fitsLimits'>
  meter?: TrafficMeter
  publisher: Pick<ApiPublisher, 'publish'>
  clock: Clock
}

/** Limits the requests that wait for a reply, and divides them between tenants. */
export class WaitingRequests {
  readonly #pool = new FairPool({
    capacity: WAITING_MAX,
    reserve: WAITING_MAX / 4,
    limitsOperators: true,
    refusal: 'Cannot send the request: too many requests are waiting for a reply on this node; retry later',
  })

  /** Takes a place for the request, or throws OVERLOADED. */
  take({ holder, command }: CommandRequest): Share {
    const units = Math.ceil((command.payload ?? command.payloadBase64 ?? '').length / PAYLOAD_UNIT)
    return this.#pool.take(holder, Math.max(1, Math.min(units, WAITING_MAX / 4)))
  }
}

/**
 * Publishes commands on this node and waits for their replies. A reply comes from a live subscription, which every node
 * routes before the command is published. No retained message is read.
 */
export class Requester {
  readonly #parts: RequesterParts
  readonly #waiting = new WaitingRequests()
  /** By tenant and reply topic: the functions that start its requests, oldest first. Only the oldest has been called. */
  readonly #queues = new Map<string, Set<() => void>>()

  constructor(parts: RequesterParts) {
    this.#parts = parts
  }

  /** Rejects with the signal's reason when that aborts. Everything is freed by the time the promise settles. */
  async request(request: CommandRequest, signal: AbortSignal): Promise<RequestOutcome> {
    signal.throwIfAborted()
    const { table, publisher, clock } = this.#parts
    const { tenant, holder, replyTopic, timeoutMs } = request
    const command = commandOf(request)
    const topic = replyTopic ?? command.responseTopic!
    this.#checkTopic(request, topic)
    const cleanups = [this.#waiting.take(request).release]
    const transitMs = Math.max(0, clock.now() - (request.forwardedAtMs ?? Number.POSITIVE_INFINITY))
    const waitMs = Math.max(0, timeoutMs - transitMs)
    const deadlineMs = clock.monotonic() + waitMs
    let stage: 'queued' | 'subscribing' | 'publishing' | 'published' | 'ended' = 'queued'
    let isMatched = false
    try {
      return await new Promise<RequestOutcome>((resolve, reject) => {
        const subscriber = new InternalSubscriber((message) => {
          if (stage !== 'publishing' && stage !== 'published') return
          if (!isReply(message, request, command)) return
          stage = 'ended'
          this.#parts.meter?.sentMessage(request.tenant, message)
          resolve({ reply: showMessage(message, clock, true) })
        })
        const publish = (error: Error | null): void => {
          if (stage !== 'subscribing') return
          if (error !== null) return reject(error)
          const leftMs = Math.floor(deadlineMs - clock.monotonic())
          if (leftMs <= 0) return expire()
          stage = 'publishing'
          const { expirySeconds, withdrawEarlyMs } = lifetimeOf(request, leftMs)
          command.expirySeconds = expirySeconds
          publisher.publish(tenant, command, !holder.isOperator, withdrawEarlyMs).then(({ reasonCode }) => {
            if (stage === 'publishing') stage = 'published'
            isMatched = reasonCode !== REASON.NO_MATCHING_SUBSCRIBERS
          }, reject)
        }
        const start = (): void => {
          stage = 'subscribing'
          cleanups.push(() => table.unsubscribe(tenant, topic, subscriber))
          table.subscribe(tenant, topic, subscriber, SUBSCRIPTION, publish)
        }
        const expire = (): void => {
          if (stage === 'published') resolve({ reply: null, topic, isMatched })
          else if (stage !== 'ended') reject(timeoutIn(stage, topic, timeoutMs))
        }
        const abort = (): void => reject(signal.reason)
        signal.addEventListener('abort', abort)
        cleanups.push(clock.after(waitMs, expire), () => signal.removeEventListener('abort', abort))
        if (replyTopic === null) start()
        else cleanups.push(this.#enqueue(`${tenant}\0${topic}`, start))
      })
    } finally {
      stage = 'ended'
      for (const cleanup of cleanups) cleanup()
    }
  }

  /**
   * Calls `start` when the earlier requests of a reply topic have ended, because nothing in an MQTT 3 reply names its
   * request. Returns a function that leaves the queue.
   */
  #enqueue(key: string, start: () => void): () => void {
    const queue = this.#queues.get(key) ?? new Set<() => void>()
    this.#queues.set(key, queue.add(start))
    if (queue.size === 1) start()
    return () => {
      const [oldest, next] = queue
      queue.delete(start)
      if (next === undefined) this.#queues.delete(key)
      else if (oldest === start) next()
    }
  }

  #checkTopic({ tenant, command }: CommandRequest, topic: string): void {
    if (!isValidTopicName(topic) || !this.#parts.topics.fitsLimits(tenant, topic, Buffer.byteLength(topic)))
      throw invalid(`the reply's topic ${quote(topic)} is empty, contains + or #, or exceeds the tenant's topic limits`)
    if (topic === command.topic) throw invalid('the reply needs another topic than the command')
  }
}

/** Returns the message to publish, with the defaults of a request. */
function commandOf({ command, replyTopic }: CommandRequest): PublishedMessage {
  const message = fromMessageJson({ qos: 1, ...command })
  if (replyTopic === null) {
    message.responseTopic ??= RESPONSE_PREFIX + randomId()
    message.correlationData ??= Buffer.from(randomId())
  } else if (message.responseTopic !== null || message.correlationData !== null) {
    throw invalid('"replyTopic" cannot be combined with "responseTopic" or Correlation Data')
  }
  return message
}

/**
 * A device must not get a command whose caller has received a timeout, so the command carries its own deadline, and needs
 * nothing more from this node. With an expiry of 0, or one that outlasts the request, it is an ordinary message.
 */
function lifetimeOf(
  { command, timeoutMs }: CommandRequest,
  leftMs: number,
): { expirySeconds: number; withdrawEarlyMs: number } {
  const given = command.expirySeconds ?? null
  if (given !== null && (given === 0 || given * 1_000 > timeoutMs)) return { expirySeconds: given, withdrawEarlyMs: 0 }
  const expirySeconds = Math.min(given ?? Number.POSITIVE_INFINITY, Math.ceil(leftMs / 1_000))
  return { expirySeconds, withdrawEarlyMs: Math.max(1, expirySeconds * 1_000 - leftMs) }
}

/** A reply needs no Correlation Data on a topic that only one request uses at a time. */
function isReply({ properties }: Message, request: CommandRequest, command: PublishedMessage): boolean {
  if (command.correlationData === null) return true
  const { correlationData } = decodeForwarded(properties)
  if (correlationData === undefined) return request.command.responseTopic === undefined
  return Buffer.compare(correlationData, command.correlationData) === 0
}

function randomId(): string {
  return randomBytes(12).toString('hex')
}

function timeoutIn(stage: 'queued' | 'subscribing' | 'publishing', topic: string, timeoutMs: number): BrokerError {
  const why = {
    queued: `earlier requests still wait for a reply on ${quote(topic)}. The command was not published`,
    subscribing: `the subscription to ${quote(topic)} was not confirmed. The command was not published`,
    publishing: 'the command was not acknowledged. It may still be delivered',
  }
  return new BrokerError('TIMEOUT', `The request timed out after ${timeoutMs / 1_000} s: ${why[stage]}`)
}

function invalid(why: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot send the request: ${why}`)
}
