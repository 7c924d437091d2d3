/**
 * Generates publishes with everything that MQTT and the HTTP API let a client put into one, for the property tests of
 * the connector types. The topic of publish N is `any/N/...`, so a test can tell where each one ended.
 */
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import type { QoS } from '../../../src/domain/message.ts'
import { rawConnect } from '../../support/raw-connect.ts'

export interface AnyPublish {
  index: number
  via: 'mqtt5' | 'mqtt3' | 'api'
  clientId: string
  topic: string
  payload: Buffer
  /** Never 0, so that every accepted publish must reach the connector. */
  qos: Exclude<QoS, 0>
  retain: boolean
  /** Empty for MQTT 3.1.1. */
  properties: AnyProperties
}

interface AnyProperties {
  payloadFormatIndicator?: 0 | 1
  expirySeconds?: number
  contentType?: string
  responseTopic?: string
  correlationData?: Buffer
  userProperties?: [string, string][]
}

export const ANY_FILTER = 'any/#'

/** The default limit on the size of a packet. */
const PACKET_BYTES_MAX = 1024 * 1024
const STRING_BYTES_MAX = 65_535

const TEXTS = [
  ...['', ' ', 'a', 'plain', 'é', '日本語', '😀', 'a b ', '/', '//', '.', '..', '../..', '..;', '\\', '$SYS', '*'],
  ...['\r', '\n', '\r\nX-Injected: 1', '\t', '\x01', '\x1b[2J', '\x7f', '\x85', '\x9f', '\u2028', '\u202e'],
  ...['\ufeff', '\ufffd', '\ufdd0', '\ufffe', '\uffff', '\u{10ffff}'],
  ...['"', "'", '%', '%00', '%2e%2e', '?a=b&c', ':', '{topic}', '}{', '__proto__', 'constructor'],
]
/** JSON can carry unpaired surrogates, which MQTT cannot. */
const API_TEXTS = [...TEXTS, '\ud800', '\udfff', '\udc00\ud800']
const PROPERTY_NAMES = ['flockmq-origin', 'dead-letter-topic', 'dead-letter-reason', 'content-length', 'k', 'k']
const INVALID_UTF8 = [[0xff], [0xc0, 0x80], [0xed, 0xa0, 0x80], [0xe2, 0x82], [0x61, 0x00, 0xfe]]

/** Returns the same publishes for the same seed. A broker with default settings accepts most of them. */
export function anyPublishes(seed: number, count: number): AnyPublish[] {
  const random = seededRandom(seed)
  return Array.from({ length: count }, (_, index) => anyPublish(random, index))
}

/** Returns the index of the publish that has this topic, with or without a prefix, or -1. */
export function indexOfTopic(topic: string): number {
  return Number(/any\/(\d+)\//.exec(topic)?.[1] ?? -1)
}

/** Sends the publishes one at a time to a broker on this machine, and returns those that it acknowledged. */
export async function publishAll(
  broker: { port: number; api: string; token?: string },
  publishes: readonly AnyPublish[],
): Promise<AnyPublish[]> {
  const accepted: AnyPublish[] = []
  for (const publish of publishes) {
    if (await (publish.via === 'api' ? viaApi(broker, publish) : viaMqtt(broker.port, publish))) accepted.push(publish)
  }
  return accepted
}

function anyPublish(random: Random, index: number): AnyPublish {
  const pick = <Item>(items: readonly Item[]): Item => items[random.below(items.length)]!
  const oneIn = (count: number): boolean => random.below(count) === 0
  const via = pick(['mqtt5', 'mqtt5', 'mqtt3', 'api', 'api'] as const)
  const texts = via === 'api' ? API_TEXTS : TEXTS
  const short = (): string => Array.from({ length: 1 + random.below(3) }, () => pick(texts)).join('')
  const text = (prefix = ''): string => {
    if (!oneIn(15)) return prefix + short()
    const filler = pick(['x', 'é', '%', '\x01'])
    const bytes = pick([300, 9_000, STRING_BYTES_MAX]) - prefix.length
    return prefix + filler.repeat(Math.floor(bytes / Buffer.byteLength(filler)))
  }
  const bytes = (length: number): Buffer => Buffer.from(Array.from({ length }, () => random.below(256)))

  const topic = oneIn(30) ? `any/${index}/${'/'.repeat(120)}` : text(`any/${index}/`)
  const properties: AnyProperties = {}
  if (via !== 'mqtt3') {
    if (oneIn(6)) properties.payloadFormatIndicator = pick([0, 1] as const)
    if (oneIn(6)) properties.expirySeconds = pick([3_600, 0xffff_fffe])
    if (oneIn(4)) properties.contentType = text()
    if (oneIn(4)) properties.responseTopic = text('r')
    if (oneIn(4)) properties.correlationData = oneIn(8) ? Buffer.alloc(STRING_BYTES_MAX, 0xff) : bytes(random.below(9))
    const pair = (): [string, string] => [oneIn(3) ? pick(PROPERTY_NAMES) : text(), text()]
    if (oneIn(2)) properties.userProperties = Array.from({ length: 1 + random.below(4) }, pair)
    else if (oneIn(15)) properties.userProperties = Array(pick([9, 2_000])).fill([pick(PROPERTY_NAMES), short()])
  }
  // The largest payload leaves no space in the packet for anything that a connector adds.
  const largest = PACKET_BYTES_MAX - Buffer.byteLength(topic) - 16
  const payload = oneIn(20)
    ? Buffer.alloc(pick([70_000, 500_000, largest]), pick([0x00, 0x22, 0x78, 0xff]))
    : pick([Buffer.alloc(0), Buffer.from(text()), Buffer.from(pick(INVALID_UTF8)), bytes(random.below(200))])
  const clientId = via === 'api' ? text() : `c${short()}`
  return { index, via, clientId, topic, payload, qos: oneIn(5) ? 2 : 1, retain: oneIn(8), properties }
}

async function viaMqtt(port: number, publish: AnyPublish): Promise<boolean> {
  const { via, clientId, topic, payload, qos, retain, properties: given } = publish
  const version = via === 'mqtt5' ? 5 : 4
  const client = await rawConnect(port, { version, clientId })
  const properties = {
    payloadFormat: given.payloadFormatIndicator,
    messageExpiry: given.expirySeconds,
    contentType: given.contentType,
    responseTopic: given.responseTopic,
    correlationData: given.correlationData,
    user: given.userProperties,
  }
  client.sendPublish({ topic, payload, qos, retain, properties })
  const response = await client.next()
  client.drop()
  return (response.type === 'puback' || response.type === 'pubrec') && Number(response.reasonCode ?? 0) < 0x80
}

async function viaApi({ api, token }: { api: string; token?: string }, publish: AnyPublish): Promise<boolean> {
  const { clientId, topic, payload, qos, retain } = publish
  const { correlationData, userProperties = [], ...rest } = publish.properties
  const byName = new Map<string, string[]>()
  for (const [name, value] of userProperties) byName.set(name, [...(byName.get(name) ?? []), value])
  const response = await fetch(`${api}/api/v1/tenants/default/publish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) },
    body: JSON.stringify({
      clientId,
      topic,
      payloadBase64: payload.toString('base64'),
      qos,
      retain,
      correlationDataBase64: correlationData?.toString('base64'),
      userProperties: Object.fromEntries(byName),
      ...rest,
    }),
  })
  const body = await response.text()
  if (response.status >= 500) throw new Error(`Publish ${publish.index} failed with status ${response.status}: ${body}`)
  return response.ok
}

/** Returns the index of each stored dead letter of a connector. `get` requests a path of the API. */
export async function storedDeadLetters(get: (path: string) => Promise<Response>, name: string): Promise<number[]> {
  const indexes: number[] = []
  for (let after: string | null = '0'; after !== null;) {
    const response = await get(`/api/v1/tenants/default/connectors/${name}/dead-letters?limit=1000&after=${after}`)
    const page = (await response.json()) as { deadLetters: { message: { topic: string } }[]; next: string | null }
    indexes.push(...page.deadLetters.map(({ message }) => indexOfTopic(message.topic)))
    after = page.next
  }
  return indexes
}
