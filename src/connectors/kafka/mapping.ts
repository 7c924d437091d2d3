/** Converts outbound messages and client events to Kafka records, and Kafka records to inbound messages. */

import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import { NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { topicMatches } from '../../domain/topic.ts'
import { decodeForwarded, encodeForwarded, hasControlCharacters } from '../../mqtt/codec/index.ts'
import { compileTemplate, hasPlaceholders, messagePlaceholders, type Placeholders } from '../../rules/text-template.ts'
import type { Connector, InboundMessage, OutboundMessage, Rejection } from '../contract.ts'
import { eventEnvelope, messageEnvelope } from '../envelope.ts'
import { HOPS_MAX, ORIGIN_PROPERTY, originMark, originMarks } from '../mqtt/origin.ts'
import { RECORD_HEADERS_MAX, type Unreadable } from './batches.ts'
import { type KafkaDefinition, NO_KEY, parseHeader, type RecordTemplates } from './definition.ts'
import { type ConsumedRecord, eventPlaceholders, recordPlaceholders } from './placeholders.ts'

/** Maximum length of an MQTT string in bytes. */
const STRING_BYTES_MAX = 65_535

/** JSON writes a control character as `\u0000`. */
const ESCAPE_BYTES_MAX = 6
const SHORT_ESCAPES = new Set(Buffer.from('\b\t\n\f\r'))

type Header = [name: Buffer, value: Buffer]

export interface OutboundRecord {
  topic: string
  /** True if the Kafka topic name is filled in from a placeholder, which means that MQTT clients can choose it. */
  isTopicDerived: boolean
  key: Buffer | undefined
  /**
   * The bytes from which the Kafka partition is chosen. Normally this is the record's key. Without a key it is the MQTT
   * topic, or the client id for an event, so that related records go to the same partition and stay in order.
   */
  partitionKey: Buffer
  value: Buffer
  /**
   * The Kafka record headers. Although this is a Map, it can hold the same header name twice: its keys are Buffers,
   * which are compared by identity.
   */
  headers: Map<Buffer, Buffer> | undefined
  timeMs: number
  /** Set by the producer: null once Kafka has acknowledged the record, or why Kafka will never accept it. */
  outcome: null | Rejection | undefined
}

/**
 * Returns a function that converts a queued MQTT message to Kafka records. It creates one record for each Kafka topic
 * that the matching outbound rules name. The function throws if the message exceeds a limit.
 */
export function outboundMapping({
  tenant,
  out,
  events,
  recordBytesMax,
}: KafkaDefinition): (entry: OutboundMessage) => OutboundRecord[] {
  const rules = out.map((rule) => ({ rule, build: recordBuilder(rule, messagePlaceholders(tenant)) }))
  const buildEvent = events.topic && recordBuilder({ ...events, topic: events.topic }, eventPlaceholders(tenant))
  return (outbound) => {
    const { id, kind, message } = outbound
    if (kind === 'event') {
      if (!buildEvent) return []
      const event = eventEnvelope(id, message)
      return [buildEvent(event, event.clientId ?? '', Buffer.from(JSON.stringify(event)), event.timeMs)]
    }
    const records: OutboundRecord[] = []
    let json: Buffer | undefined
    let forwarded: Header[] | undefined
    for (const { rule, build } of rules) {
      if (!topicMatches(rule.filter, message.topic)) continue
      if (rule.format === 'json') json ??= jsonOf(tenant, outbound, recordBytesMax)
      const value = rule.format === 'json' ? json! : asBuffer(message.payload)
      const record = build(message, message.topic, value, outbound.timeMs)
      if (records.some(({ topic }) => topic === record.topic)) continue
      if (message.properties.length > 0) {
        forwarded ??= forwardedHeaders(message.properties)
        prependHeaders(record, forwarded)
      }
      records.push(record)
    }
    return records
  }
}

/**
 * Returns a function that converts a Kafka record to MQTT messages, one for each inbound rule of the record's topic. To
 * detect loops, each message gets a user property that identifies this connector and the Kafka topic. The property
 * becomes a header if the message is forwarded to Kafka again, and a record that returns with it is dropped.
 */
export function inboundMapping({
  id,
  definition,
}: Connector<KafkaDefinition>): (record: ConsumedRecord) => InboundMessage[] {
  const placeholders = recordPlaceholders(definition.tenant)
  const rules = definition.in.map((rule) => ({ ...rule, topicOf: compileTemplate(rule.mqttTopic, placeholders) }))
  return (record) => {
    const userProperties = userPropertiesOf(record)
    const marks = originMarks(userProperties)
    const mark = originMark(id, record.topic)
    if (marks.includes(mark)) return []
    const properties = encodeForwarded({ userProperties: [...userProperties, [ORIGIN_PROPERTY, mark]] })
    const payload = record.value ?? NO_BYTES
    return rules
      .filter(({ topic }) => topic === record.topic)
      .map(({ qos, retain, topicOf }) => ({
        topic: topicOf(record),
        payload,
        qos,
        retain,
        properties,
        expirySeconds: NO_EXPIRY,
      }))
  }
}

const DISALLOWED_TOPIC =
  'The MQTT topic from mqttTopic has a control character or a non-character, which clients reject'

/** Returns why a message from Kafka must become a dead letter, or null. It already has this connector's origin mark. */
export function inboundProblem({ topic, properties }: InboundMessage): string | null {
  if (hasControlCharacters(topic)) return DISALLOWED_TOPIC
  // Each mark contains the property's name, so most messages need no decoding.
  if (properties.length <= HOPS_MAX * ORIGIN_PROPERTY.length) return null
  const hops = originMarks(decodeForwarded(properties).userProperties ?? []).length - 1
  return hops >= HOPS_MAX ? `The message has crossed ${HOPS_MAX} bridges: check for a loop` : null
}

/** Returns the message that stands for something unreadable in a dead letter. Its topic is the Kafka topic. */
export function unreadableMessage({ topic, payload }: Unreadable): InboundMessage {
  return { topic, payload, qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY }
}

function recordBuilder<Input>(
  templates: RecordTemplates,
  placeholders: Placeholders<Input>,
): (input: Input, orderKey: string, value: Buffer, timeMs: number) => OutboundRecord {
  const topicOf = compileTemplate(templates.topic, placeholders)
  const isTopicDerived = hasPlaceholders(templates.topic)
  const keyOf = compileTemplate(templates.key === NO_KEY ? '' : templates.key, placeholders)
  const headers = templates.headers
    .flatMap((text) => parseHeader(text) ?? [])
    .map(({ name, template }) => ({ name: Buffer.from(name), render: compileTemplate(template, placeholders) }))
  return (input, orderKey, value, timeMs) => {
    const key = keyOf(input)
    const partitionKey = Buffer.from(key || orderKey)
    return {
      topic: topicOf(input),
      isTopicDerived,
      key: key === '' ? undefined : partitionKey,
      partitionKey,
      value,
      headers:
        headers.length === 0
          ? undefined
          : new Map(headers.map(({ name, render }) => [name, Buffer.from(render(input))])),
      timeMs,
      outcome: undefined,
    }
  }
}

/** Returns the JSON envelope. The size of a large one is checked first, because building it takes heap. */
function jsonOf(tenant: string, outbound: OutboundMessage, bytesMax: number): Buffer {
  const { message } = outbound
  const { payload } = message
  let bytes = payload.length
  if (bytes <= bytesMax && bytes * ESCAPE_BYTES_MAX > bytesMax && isUtf8(payload)) {
    for (let at = 0; at < payload.length; at++) {
      if (payload[at]! < 0x20) bytes += SHORT_ESCAPES.has(payload[at]!) ? 1 : ESCAPE_BYTES_MAX - 1
    }
  }
  if (bytes > bytesMax) {
    const problem = `The Kafka record has at least ${bytes} bytes, which exceeds recordBytesMax (${bytesMax})`
    throw new BrokerError('INVALID_ARGUMENT', problem)
  }
  return Buffer.from(JSON.stringify(messageEnvelope(tenant, outbound)))
}

function forwardedHeaders(properties: Uint8Array): Header[] {
  const { userProperties = [] } = decodeForwarded(properties)
  if (userProperties.length > RECORD_HEADERS_MAX) {
    const problem = `The message has ${userProperties.length} user properties, and the limit is ${RECORD_HEADERS_MAX}`
    throw new BrokerError('INVALID_ARGUMENT', problem)
  }
  return userProperties.map(([name, value]) => [Buffer.from(name), Buffer.from(value)])
}

/**
 * Adds a message's MQTT user properties to the Kafka record as headers. A property is dropped if the connector's
 * forwarding rule sets a header of the same name, so that a publisher cannot forge that header.
 */
function prependHeaders(record: OutboundRecord, forwarded: readonly Header[]): void {
  const configured = [...(record.headers ?? [])]
  const allowed = forwarded.filter(([name]) => !configured.some(([taken]) => taken.equals(name)))
  record.headers = new Map([...allowed, ...configured])
}

/** Returns the headers as user properties, except those that an MQTT string cannot hold. */
function userPropertiesOf({ headers }: ConsumedRecord): [string, string][] {
  const userProperties: [string, string][] = []
  for (const header of headers) {
    const name = mqttString(header[0])
    const value = mqttString(header[1])
    if (name !== null && value !== null) userProperties.push([name, value])
  }
  return userProperties
}

function mqttString(bytes: Buffer | null): string | null {
  if (bytes === null) return ''
  if (bytes.length > STRING_BYTES_MAX || !isUtf8(bytes)) return null
  const text = bytes.toString()
  return hasControlCharacters(text) ? null : text
}
