/**
 * The sources that `columns` can name, such as `topic[1]` or `payload.temperature`. A source reads only the queue entry,
 * never a clock or the node's state, so that a resent message gives the same row on any node.
 */
import { asBuffer } from '../../base/bytes/binary.ts'
import { parseFieldPath, parseTopicLevel, parseUserProperty } from '../../domain/field-path.ts'
import { decodeForwarded } from '../../mqtt/codec/index.ts'
import type { OutboundMessage } from '../contract.ts'
import { type EventEnvelope, eventEnvelope } from '../envelope.ts'
import { JsonText } from './json-text.ts'

export type Value = string | number | boolean | Date | Buffer | JsonText | null
export type Source = (input: SourceInput) => Value

/** A queue entry, whose parts are decoded when a source first needs them. */
export class SourceInput {
  readonly tenant: string
  readonly outbound: OutboundMessage
  #json: JsonText | null | undefined
  #properties: ReturnType<typeof decodeForwarded> | undefined
  #event: EventEnvelope | undefined

  constructor(tenant: string, outbound: OutboundMessage) {
    this.tenant = tenant
    this.outbound = outbound
  }

  /** The payload, or null if it is not JSON. */
  get json(): JsonText | null {
    if (this.#json === undefined) this.#json = JsonText.parse(asBuffer(this.outbound.message.payload))
    return this.#json
  }

  get properties(): ReturnType<typeof decodeForwarded> {
    this.#properties ??= decodeForwarded(this.outbound.message.properties)
    return this.#properties
  }

  get event(): EventEnvelope {
    this.#event ??= eventEnvelope(this.outbound.id, this.outbound.message)
    return this.#event
  }
}

const SOURCES: Record<OutboundMessage['kind'], Readonly<Record<string, Source>>> = {
  message: {
    id: ({ outbound }) => outbound.id,
    time: ({ outbound }) => new Date(outbound.timeMs),
    tenant: ({ tenant }) => tenant,
    clientId: ({ outbound }) => outbound.message.publisher,
    topic: ({ outbound }) => outbound.message.topic,
    qos: ({ outbound }) => outbound.message.qos,
    retain: ({ outbound }) => outbound.message.retain,
    payload: ({ outbound }) => asBuffer(outbound.message.payload),
    payloadJson: ({ json }) => (json?.fitsJsonb ? json : null),
    contentType: ({ properties }) => properties.contentType ?? null,
    responseTopic: ({ properties }) => properties.responseTopic ?? null,
    correlationData: ({ properties: { correlationData } }) => (correlationData ? asBuffer(correlationData) : null),
    payloadFormatIndicator: ({ properties }) => properties.payloadFormatIndicator ?? null,
    messageExpiryInterval: ({ outbound: { message } }) => (message.expirySeconds < 0 ? null : message.expirySeconds),
    userProperties: ({ properties: { userProperties } }) =>
      userProperties?.length ? JsonText.of(userProperties) : null,
  },
  event: {
    id: ({ outbound }) => outbound.id,
    time: ({ event }) => new Date(event.timeMs),
    tenant: ({ tenant }) => tenant,
    clientId: ({ event }) => event.clientId,
    type: ({ event }) => event.type,
    reasonCode: ({ event }) => event.reasonCode,
    detail: ({ event }) => {
      const detail = JsonText.of(event.detail)
      return detail.fitsJsonb ? detail : null
    },
  },
}

/** Returns null if the text names no source. */
export function parseSource(kind: OutboundMessage['kind'], text: string): Source | null {
  if (Object.hasOwn(SOURCES[kind], text)) return SOURCES[kind][text]!
  if (kind === 'event') return fieldSource(text, 'detail', ({ event }) => JsonText.of(event.detail))
  const level = parseTopicLevel(text)
  if (level !== null) return ({ outbound }) => outbound.message.topic.split('/', level + 1)[level] ?? null
  const wanted = parseUserProperty(text)
  if (wanted !== null)
    return ({ properties }) => properties.userProperties?.find(([name]) => name === wanted)?.[1] ?? null
  return fieldSource(text, 'payload', ({ json }) => json)
}

export function isPayloadField(source: string): boolean {
  return /^payload[.[]/.test(source)
}

export function sourceNames(kind: OutboundMessage['kind']): string {
  const patterns = kind === 'event' ? ['detail.FIELD'] : ['topic[N]', 'payload.FIELD', 'userProperty[NAME]']
  return [...Object.keys(SOURCES[kind]), ...patterns].join(', ')
}

function fieldSource(text: string, root: string, readRoot: (input: SourceInput) => JsonText | null): Source | null {
  const path = parseFieldPath(text, root)
  if (path === null) return null
  return (input) => {
    let value = readRoot(input)
    for (const key of path) value = value?.children.get(key) ?? null
    return value?.type === 'null' ? null : value
  }
}
