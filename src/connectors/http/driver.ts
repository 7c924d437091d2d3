import { createHash, createHmac } from 'node:crypto'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { loadTls } from '../../base/net/client-tls.ts'
import { describeStatus, HttpClient, isRedirect } from '../../base/net/http-client.ts'
import { wallClock } from '../../base/time/clock.ts'
import type { Message } from '../../domain/message.ts'
import { hasPlaceholders } from '../../rules/text-template.ts'
import {
  type ConnectorDriver,
  type DriverContext,
  type OutboundMessage,
  type RemoteConnection,
  RetryAfterError,
  type SendLimits,
  type SendResult,
} from '../contract.ts'
import { eventEnvelope, messageEnvelope } from '../envelope.ts'
import type { HttpDefinition } from './definition.ts'
import { compileTarget, type RequestTarget, SAMPLE_MESSAGE, splitUrl, targetProblem } from './target.ts'

/** A response body is read only to keep the connection alive. It is never shown, because it may repeat a secret. */
const RESPONSE_BYTES_MAX = 64 * 1024
/**
 * Maximum payload size that an HTTP connector sends. JSON escaping can make a payload six times as long, and the result
 * must fit V8's string limit of 512 MiB.
 */
const PAYLOAD_BYTES_MAX = 32 * 1024 * 1024

/** The statuses with which an endpoint or its gateway reports its own state. One message can still cause them. */
const OUTAGE_STATUSES = [408, 429, 502, 503, 504]

export const httpDriver: ConnectorDriver<HttpDefinition> = {
  async open(context) {
    return new HttpConnection(context, await createClient(context))
  },

  /**
   * Tests the HTTP endpoint with an OPTIONS request, because even an empty POST may trigger an action. The test also
   * passes if the endpoint does not implement OPTIONS.
   */
  async test(context) {
    const { tenant, definition } = context.connector
    const client = await createClient(context)
    const close = (): void => client.close()
    context.signal.addEventListener('abort', close)
    try {
      const target = compileTarget(tenant, definition.url, definition.headers)(SAMPLE_MESSAGE)
      const { status } = await client.call(null, { ...target, method: 'OPTIONS' })
      if (isRedirect(status) || status === 401 || status === 403 || (status >= 500 && status !== 501)) {
        throw new BrokerError(
          'UNAVAILABLE',
          `${describeResponse(status)} to the connection test (an HTTP OPTIONS request)`,
        )
      }
    } finally {
      context.signal.removeEventListener('abort', close)
      close()
    }
  },
}

async function createClient(context: DriverContext<HttpDefinition>): Promise<HttpClient> {
  const { url, tls: tlsOptions, timeoutMs } = context.connector.definition
  const tls = await loadTls(tlsOptions, context.httpEnvironment)
  context.signal.throwIfAborted()
  return new HttpClient({
    clock: context.clock,
    environment: context.httpEnvironment,
    url: splitUrl(url).server,
    tls,
    deadlineMs: timeoutMs,
    connectionsMax: 1,
    responseBytesMax: RESPONSE_BYTES_MAX,
    truncatesResponses: true,
  })
}

interface BatchRequest {
  target: RequestTarget
  /**
   * The messages that this HTTP request carries. `index` is a message's position in the batch that was passed to
   * `send`.
   */
  items: { index: number; id: string; json: string }[]
}

/**
 * Sends a connector's messages as HTTP POST requests, one request at a time, because concurrent ones could be processed
 * out of order. Each call of `send` makes at most one request. Messages that cannot join that request are left for a
 * later call.
 */
class HttpConnection implements RemoteConnection {
  readonly limits: SendLimits
  readonly #context: DriverContext<HttpDefinition>
  readonly #client: HttpClient
  readonly #targetOf: (message: Message) => RequestTarget
  /** The URL and headers of every HTTP request. Null if they contain placeholders, and so depend on the message. */
  readonly #fixedTarget: RequestTarget | null
  /**
   * Maximum messages in the next HTTP request. The limit is halved whenever the endpoint rejects a request, to find the
   * message that caused the rejection.
   */
  #requestMessagesMax: number

  constructor(context: DriverContext<HttpDefinition>, client: HttpClient) {
    const { url, headers, batch } = context.connector.definition
    this.limits = { ...batch, batchesMax: 1 }
    this.#context = context
    this.#client = client
    this.#targetOf = compileTarget(context.connector.tenant, url, headers)
    this.#fixedTarget = [url, ...headers].some(hasPlaceholders) ? null : this.#targetOf(SAMPLE_MESSAGE)
    this.#requestMessagesMax = batch.messagesMax
  }

  async send(messages: readonly OutboundMessage[]): Promise<readonly SendResult[]> {
    const results = messages.map((): SendResult => 'deferred')
    const request = this.#nextRequest(messages, results)
    if (request === null) return results
    const { items } = request
    const { status, outcome, retryAfterMs } = await this.#post(request)
    if (outcome === 'ok') {
      for (const { index } of items) results[index] = null
      this.#requestMessagesMax = Math.min(this.limits.messagesMax, this.#requestMessagesMax * 2)
    } else if (!this.#context.connector.definition.rejectStatuses.includes(String(status))) {
      const isOutage = retryAfterMs > 0 || OUTAGE_STATUSES.includes(status)
      throw new RetryAfterError(describeResponse(status), retryAfterMs, isOutage)
    } else if (items.length === 1) results[items[0]!.index] = { rejected: describeResponse(status), isRefusal: true }
    else this.#requestMessagesMax = Math.ceil(items.length / 2)
    return results
  }

  mayBeCausedByMessage(error: unknown): boolean {
    if (error instanceof RetryAfterError) return true
    // An endpoint may also hang or crash on a message, or close the connection because the body is too large.
    return error instanceof BrokerError && (error.code === 'TIMEOUT' || /: (ECONNRESET|EPIPE)$/.test(error.message))
  }

  close(): void {
    this.#client.close()
  }

  /**
   * Builds the next HTTP request from the messages that have the same URL and headers as the first one. Messages that
   * can never be sent are marked as rejected in `results`.
   */
  #nextRequest(messages: readonly OutboundMessage[], results: SendResult[]): BatchRequest | null {
    const { tenant } = this.#context.connector
    const deferredTopics = new Set<string>()
    let request: BatchRequest | null = null
    let bytes = 0
    for (const [index, outbound] of messages.entries()) {
      const { id, kind, message } = outbound
      if (deferredTopics.has(message.topic)) continue
      let target: RequestTarget
      let json: string
      try {
        target = this.#fixedTarget ?? this.#targetOf(message)
        if (request !== null && !isSameTarget(request.target, target)) {
          deferredTopics.add(message.topic)
          continue
        }
        const problem = payloadProblem(message) ?? (request === null ? targetProblem(target) : null)
        if (problem !== null) {
          results[index] = { rejected: problem }
          continue
        }
        json = JSON.stringify(kind === 'event' ? eventEnvelope(id, message) : messageEnvelope(tenant, outbound))
      } catch (error) {
        results[index] = { rejected: `Cannot encode the message: ${errorMessage(error)}` }
        continue
      }
      bytes += Buffer.byteLength(json) + 1
      if (request !== null && bytes + EMPTY_BODY_BYTES > this.limits.bytesMax) break
      request ??= { target, items: [] }
      if (request.items.push({ index, id, json }) === this.#requestMessagesMax) break
    }
    return request
  }

  #post({ target, items }: BatchRequest): ReturnType<HttpClient['call']> {
    const { connector, clock } = this.#context
    const { signingSecret } = connector.definition
    const body = Buffer.from(bodyOf(items.map(({ json }) => json)))
    const ids = JSON.stringify(items.map(({ id }) => id))
    const headers = { ...target.headers }
    headers['idempotency-key'] = createHash('sha256').update(ids).digest('hex')
    if (signingSecret !== null) {
      const seconds = Math.floor(wallClock(clock).now() / 1_000)
      const signature = createHmac('sha256', signingSecret).update(`${seconds}.`).update(body).digest('hex')
      headers['flockmq-signature'] = `t=${seconds},v1=${signature}`
    }
    return this.#client.call(body, { path: target.path, headers })
  }
}

const EMPTY_BODY_BYTES = bodyOf([]).length

function bodyOf(envelopes: readonly string[]): string {
  return `{"messages":[${envelopes.join(',')}]}`
}

function payloadProblem({ payload }: Message): string | null {
  return payload.length > PAYLOAD_BYTES_MAX ? `The payload is larger than ${PAYLOAD_BYTES_MAX} bytes` : null
}

function isSameTarget(a: RequestTarget, b: RequestTarget): boolean {
  return a === b || (a.path === b.path && Object.keys(a.headers).every((name) => a.headers[name] === b.headers[name]))
}

function describeResponse(status: number): string {
  return `The endpoint returned ${describeStatus(status)}`
}
