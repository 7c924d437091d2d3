/**
 * An independent MQTT codec for the conformance suite. Every field of the builders can be overridden to make malformed
 * packets, and the decoder strictly validates what a server sends.
 *
 * It imports nothing from `src`, so that it cannot share a bug with the broker's codec.
 */

export type Version = 3 | 4 | 5

type Wire = 'u8' | 'u16' | 'u32' | 'varint' | 'string' | 'binary' | 'pair'

/** Every property of MQTT 5.0 table 2-4, by a short name. */
const PROPERTIES = {
  payloadFormat: [0x01, 'u8'],
  messageExpiry: [0x02, 'u32'],
  contentType: [0x03, 'string'],
  responseTopic: [0x08, 'string'],
  correlationData: [0x09, 'binary'],
  subscriptionId: [0x0b, 'varint'],
  sessionExpiry: [0x11, 'u32'],
  assignedClientId: [0x12, 'string'],
  serverKeepAlive: [0x13, 'u16'],
  authMethod: [0x15, 'string'],
  authData: [0x16, 'binary'],
  requestProblem: [0x17, 'u8'],
  willDelay: [0x18, 'u32'],
  requestResponse: [0x19, 'u8'],
  responseInformation: [0x1a, 'string'],
  serverReference: [0x1c, 'string'],
  reasonString: [0x1f, 'string'],
  receiveMaximum: [0x21, 'u16'],
  topicAliasMaximum: [0x22, 'u16'],
  topicAlias: [0x23, 'u16'],
  maximumQos: [0x24, 'u8'],
  retainAvailable: [0x25, 'u8'],
  user: [0x26, 'pair'],
  maximumPacketSize: [0x27, 'u32'],
  wildcardAvailable: [0x28, 'u8'],
  subscriptionIdsAvailable: [0x29, 'u8'],
  sharedAvailable: [0x2a, 'u8'],
} as const satisfies Record<string, readonly [number, Wire]>

type PropertyName = keyof typeof PROPERTIES
type Value<W extends Wire> = W extends 'pair'
  ? readonly (readonly [string, string])[]
  : W extends 'string'
    ? string | Buffer
    : W extends 'binary'
      ? Buffer
      : number

/** Properties to send, in this order; an array sends a number property several times. `raw` bytes come last. */
export type Properties = {
  [Name in PropertyName]?:
    | Value<(typeof PROPERTIES)[Name][1]>
    | readonly Value<(typeof PROPERTIES)[Name][1]>[]
    | undefined
} & { raw?: Buffer }

/** Received properties. `subscriptionId` and `user` are lists, and binary data is latin1 text. */
export interface ReceivedProperties {
  [name: string]: number | string | (number | [string, string])[]
}

// --- builders

export const u8 = (value: number): Buffer => Buffer.from([value])
export const u16 = (value: number): Buffer => Buffer.from([value >> 8, value & 0xff])
export const u32 = (value: number): Buffer =>
  Buffer.from([value >>> 24, (value >>> 16) & 0xff, (value >>> 8) & 0xff, value & 0xff])

export function varint(value: number): Buffer {
  const bytes: number[] = []
  let rest = value
  do {
    bytes.push(rest > 127 ? (rest & 0x7f) | 0x80 : rest)
    rest = Math.floor(rest / 128)
  } while (rest > 0)
  return Buffer.from(bytes)
}

/** A length-prefixed string or binary. */
export function string(value: string | Buffer): Buffer {
  const bytes = Buffer.from(value as string)
  return Buffer.concat([u16(bytes.length), bytes])
}

/** Annotated hex: pairs of digits and "quoted ASCII"; a `|` begins the comment of its line. */
export function hex(text: string): Buffer {
  const parts: Buffer[] = []
  for (const line of text.split('\n')) {
    for (const [word] of line.split('|')[0]!.matchAll(/"[^"]*"|\S+/g)) {
      if (word.startsWith('"')) parts.push(Buffer.from(word.slice(1, -1), 'ascii'))
      else if (/^([0-9a-f]{2})+$/i.test(word)) parts.push(Buffer.from(word, 'hex'))
      else throw new Error(`Not hex: ${word}`)
    }
  }
  return Buffer.concat(parts)
}

/** A packet with its remaining length. */
export function packet(first: number, ...body: Buffer[]): Buffer {
  const bytes = Buffer.concat(body)
  return Buffer.concat([u8(first), varint(bytes.length), bytes])
}

/** The property length and the properties. */
export function properties(values: Properties = {}): Buffer {
  const parts: Buffer[] = []
  for (const [name, value] of Object.entries(values)) {
    if (value === undefined) continue
    if (name === 'raw') {
      parts.push(value as Buffer)
      continue
    }
    const [id, wire] = PROPERTIES[name as PropertyName]
    for (const one of Array.isArray(value) ? value : [value]) parts.push(u8(id), propertyValue(wire, one))
  }
  const bytes = Buffer.concat(parts)
  return Buffer.concat([varint(bytes.length), bytes])
}

function propertyValue(wire: Wire, value: unknown): Buffer {
  if (wire === 'u8') return u8(value as number)
  if (wire === 'u16') return u16(value as number)
  if (wire === 'u32') return u32(value as number)
  if (wire === 'varint') return varint(value as number)
  if (wire === 'pair') return Buffer.concat((value as [string, string]).map(string))
  return string(value as string)
}

export interface WillFields {
  topic: string | Buffer
  payload?: string | Buffer
  qos?: number
  retain?: boolean
  properties?: Properties
}

export interface ConnectFields {
  version?: Version
  first?: number
  name?: string | Buffer
  level?: number
  /** Overrides the connect flags, which are otherwise derived from the other fields. */
  flags?: number
  clean?: boolean
  keepAlive?: number
  clientId?: string | Buffer
  will?: WillFields
  username?: string | Buffer
  password?: string | Buffer
  properties?: Properties
  /** Bytes after the last field. */
  extra?: Buffer
}

export function connect(fields: ConnectFields): Buffer {
  const { version = 5, will, username, password } = fields
  const flags =
    ((fields.clean ?? true) ? 0x02 : 0) |
    (will ? 0x04 | ((will.qos ?? 0) << 3) | (will.retain ? 0x20 : 0) : 0) |
    (password === undefined ? 0 : 0x40) |
    (username === undefined ? 0 : 0x80)
  const parts = [
    string(fields.name ?? (version === 3 ? 'MQIsdp' : 'MQTT')),
    u8(fields.level ?? version),
    u8(fields.flags ?? flags),
    u16(fields.keepAlive ?? 0),
  ]
  if (version === 5) parts.push(properties(fields.properties))
  parts.push(string(fields.clientId ?? ''))
  if (will) {
    if (version === 5) parts.push(properties(will.properties))
    parts.push(string(will.topic), string(will.payload ?? ''))
  }
  if (username !== undefined) parts.push(string(username))
  if (password !== undefined) parts.push(string(password))
  return packet(fields.first ?? 0x10, ...parts, fields.extra ?? Buffer.alloc(0))
}

export interface PublishFields {
  version?: Version
  first?: number
  topic?: string | Buffer
  payload?: string | Buffer
  qos?: number
  retain?: boolean
  dup?: boolean
  packetId?: number
  properties?: Properties
}

export function publish(fields: PublishFields): Buffer {
  const qos = fields.qos ?? 0
  const first = 0x30 | (fields.dup ? 8 : 0) | (qos << 1) | (fields.retain ? 1 : 0)
  const parts = [string(fields.topic ?? 'a')]
  if (qos > 0) parts.push(u16(fields.packetId ?? 1))
  if ((fields.version ?? 5) === 5) parts.push(properties(fields.properties))
  parts.push(Buffer.from((fields.payload ?? '') as string))
  return packet(fields.first ?? first, ...parts)
}

const ACKS = { puback: 0x40, pubrec: 0x50, pubrel: 0x62, pubcomp: 0x70 } as const
export type AckName = keyof typeof ACKS

/** Builds an acknowledgement, in its two-byte form if there is no code and no properties. */
export function ack(name: AckName, packetId: number, code?: number, values?: Properties): Buffer {
  const parts = [u16(packetId)]
  if (code !== undefined) parts.push(u8(code))
  if (values !== undefined) parts.push(properties(values))
  return packet(ACKS[name], ...parts)
}

/** A filter with its options byte. */
export type Filter = readonly [filter: string | Buffer, options: number]

export interface SubscribeFields {
  version?: Version
  first?: number
  packetId?: number
  filters: readonly Filter[]
  properties?: Properties
}

export function subscribe(fields: SubscribeFields): Buffer {
  const parts = [u16(fields.packetId ?? 1)]
  if ((fields.version ?? 5) === 5) parts.push(properties(fields.properties))
  for (const [filter, options] of fields.filters) parts.push(string(filter), u8(options))
  return packet(fields.first ?? 0x82, ...parts)
}

export interface UnsubscribeFields {
  version?: Version
  first?: number
  packetId?: number
  filters: readonly (string | Buffer)[]
  properties?: Properties
}

export function unsubscribe(fields: UnsubscribeFields): Buffer {
  const parts = [u16(fields.packetId ?? 1)]
  if ((fields.version ?? 5) === 5) parts.push(properties(fields.properties))
  for (const filter of fields.filters) parts.push(string(filter))
  return packet(fields.first ?? 0xa2, ...parts)
}

export const PINGREQ: Buffer = hex('c0 00')

/** Builds a DISCONNECT, in its two-byte form if there is no code. */
export function disconnect(code?: number, values?: Properties): Buffer {
  if (code === undefined) return packet(0xe0)
  return values === undefined ? packet(0xe0, u8(code)) : packet(0xe0, u8(code), properties(values))
}

export function auth(code: number, values: Properties): Buffer {
  return packet(0xf0, u8(code), properties(values))
}

// --- decoder

const NAMES = [
  'reserved',
  'connect',
  'connack',
  'publish',
  'puback',
  'pubrec',
  'pubrel',
  'pubcomp',
  'subscribe',
  'suback',
  'unsubscribe',
  'unsuback',
  'pingreq',
  'pingresp',
  'disconnect',
  'auth',
] as const
export type PacketName = (typeof NAMES)[number]

/** A packet from the server. Fields that its type does not have are absent. */
export interface Received {
  type: PacketName
  /** Bytes of the whole packet. */
  size: number
  sessionPresent?: boolean
  reasonCode?: number
  reasonCodes?: number[]
  packetId?: number
  topic?: string
  payload?: string
  qos?: number
  retain?: boolean
  dup?: boolean
  properties: ReceivedProperties
}

const PROPERTIES_BY_ID = new Map<number, [PropertyName, Wire]>(
  Object.entries(PROPERTIES).map(([name, [id, wire]]) => [id, [name as PropertyName, wire]]),
)

const REASONED: readonly PropertyName[] = ['reasonString', 'user']
/** The properties that a server may send in each packet (MQTT 5.0 table 2-4). */
const ALLOWED: Readonly<Record<string, readonly PropertyName[]>> = {
  connack: [
    ...['sessionExpiry', 'receiveMaximum', 'maximumQos', 'retainAvailable', 'maximumPacketSize'],
    ...['assignedClientId', 'topicAliasMaximum', 'wildcardAvailable', 'subscriptionIdsAvailable', 'sharedAvailable'],
    ...['serverKeepAlive', 'responseInformation', 'serverReference', 'authMethod', 'authData', ...REASONED],
  ] as PropertyName[],
  publish: [
    ...(['payloadFormat', 'messageExpiry', 'topicAlias', 'responseTopic', 'correlationData', 'user'] as const),
    ...(['subscriptionId', 'contentType'] as const),
  ],
  puback: REASONED,
  pubrec: REASONED,
  pubrel: REASONED,
  pubcomp: REASONED,
  suback: REASONED,
  unsuback: REASONED,
  disconnect: ['serverReference', ...REASONED],
  auth: ['authMethod', 'authData', ...REASONED],
}

const ACK_CODES = [0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99]
/** The reason codes that a server may use in which packet of MQTT 5.0. */
const CODES_5: Readonly<Record<string, readonly number[]>> = {
  connack: [
    ...[0x00, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8a, 0x8c],
    ...[0x90, 0x95, 0x97, 0x99, 0x9a, 0x9b, 0x9c, 0x9d, 0x9f],
  ],
  puback: ACK_CODES,
  pubrec: ACK_CODES,
  pubrel: [0x00, 0x92],
  pubcomp: [0x00, 0x92],
  suback: [0x00, 0x01, 0x02, 0x80, 0x83, 0x87, 0x8f, 0x91, 0x97, 0x9e, 0xa1, 0xa2],
  unsuback: [0x00, 0x11, 0x80, 0x83, 0x87, 0x8f, 0x91],
  disconnect: [
    ...[0x00, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8b, 0x8d, 0x8e, 0x8f, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98],
    ...[0x99, 0x9a, 0x9b, 0x9c, 0x9d, 0x9e, 0x9f, 0xa0, 0xa1, 0xa2],
  ],
  auth: [0x00, 0x18],
}

class Cursor {
  readonly bytes: Buffer
  at = 0

  constructor(bytes: Buffer) {
    this.bytes = bytes
  }

  get left(): number {
    return this.bytes.length - this.at
  }

  take(count: number): Buffer {
    check(count <= this.left, 'the packet is cut short')
    this.at += count
    return this.bytes.subarray(this.at - count, this.at)
  }

  number(count: number): number {
    return this.take(count).readUIntBE(0, count)
  }

  varint(): number {
    let value = 0
    for (let i = 0; i < 4; i++) {
      const byte = this.number(1)
      value += (byte & 0x7f) * 128 ** i
      if (byte >= 0x80) continue
      check(i === 0 || byte > 0, 'a variable byte integer is not minimal [MQTT-1.5.5-1]')
      return value
    }
    throw new Error('a variable byte integer is too long')
  }

  string(): string {
    const bytes = this.take(this.number(2))
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
    check(!text.includes('\0'), 'a string holds U+0000 [MQTT-1.5.4-2]')
    return text
  }

  rest(): Buffer {
    return this.take(this.left)
  }
}

function check(holds: boolean, message: string): asserts holds {
  if (!holds) throw new Error(`The broker broke the protocol: ${message}`)
}

/** Returns the size of the first packet in `bytes`, or 0 if it is incomplete. */
export function packetLength(bytes: Buffer): number {
  let value = 0
  for (let i = 0; i < 4; i++) {
    const byte = bytes[1 + i]
    if (byte === undefined) return 0
    value += (byte & 0x7f) * 128 ** i
    if (byte >= 0x80) continue
    const length = 2 + i + value
    return bytes.length >= length ? length : 0
  }
  throw new Error('The broker broke the protocol: a remaining length of more than four bytes')
}

/** Decodes one whole packet; throws where a server may not send it. */
export function decode(bytes: Buffer, version: Version): Received {
  const cursor = new Cursor(bytes)
  const first = cursor.number(1)
  check(cursor.varint() === cursor.left, 'the remaining length is wrong')
  const type = NAMES[first >> 4]!
  const received: Received = { type, size: bytes.length, properties: {} }
  if (type === 'publish') readPublish(received, first, cursor, version)
  else {
    check((first & 15) === (type === 'pubrel' ? 2 : 0), `reserved flags of ${type} are set [MQTT-2.1.3-1]`)
    readOther(received, cursor, version)
  }
  check(cursor.left === 0, `bytes follow the last field of ${type}`)
  return received
}

function readPublish(received: Received, first: number, cursor: Cursor, version: Version): void {
  received.dup = (first & 8) !== 0
  received.qos = (first >> 1) & 3
  received.retain = (first & 1) !== 0
  check(received.qos < 3, 'QoS 3 [MQTT-3.3.1-4]')
  check(!received.dup || received.qos > 0, 'DUP with QoS 0 [MQTT-3.3.1-2]')
  received.topic = cursor.string()
  check(!/[+#]/.test(received.topic), 'a wildcard in a topic name [MQTT-3.3.2-2]')
  if (received.qos > 0) received.packetId = readPacketId(cursor)
  if (version === 5) received.properties = readProperties(cursor, 'publish')
  check(received.topic !== '' || received.properties.topicAlias !== undefined, 'no topic and no alias')
  received.payload = cursor.rest().toString('utf8')
}

function readOther(received: Received, cursor: Cursor, version: Version): void {
  const { type } = received
  switch (type) {
    case 'connack': {
      const flags = cursor.number(1)
      check(flags <= 1, 'reserved bits in the acknowledge flags [MQTT-3.2.2-1]')
      received.sessionPresent = flags === 1
      received.reasonCode = readCode(cursor, type, version)
      check(!received.sessionPresent || received.reasonCode === 0, 'a refusal with session present [MQTT-3.2.2-6]')
      if (version === 5) received.properties = readProperties(cursor, type)
      return
    }
    case 'puback':
    case 'pubrec':
    case 'pubrel':
    case 'pubcomp':
      received.packetId = readPacketId(cursor)
      received.reasonCode = 0
      if (version < 5) return
      if (cursor.left > 0) received.reasonCode = readCode(cursor, type, version)
      if (cursor.left > 0) received.properties = readProperties(cursor, type)
      return
    case 'suback':
    case 'unsuback':
      received.packetId = readPacketId(cursor)
      if (version === 5) received.properties = readProperties(cursor, type)
      received.reasonCodes = []
      while (cursor.left > 0) received.reasonCodes.push(readCode(cursor, type, version))
      return
    case 'pingresp':
      return
    case 'disconnect':
    case 'auth':
      check(version === 5, `${type} to a 3.x client`)
      received.reasonCode = cursor.left > 0 ? readCode(cursor, type, version) : 0
      if (cursor.left > 0) received.properties = readProperties(cursor, type)
      return
    default:
      check(false, `a server does not send ${type}`)
  }
}

function readPacketId(cursor: Cursor): number {
  const id = cursor.number(2)
  check(id > 0, 'packet identifier 0 [MQTT-2.2.1-4]')
  return id
}

function readCode(cursor: Cursor, type: PacketName, version: Version): number {
  const code = cursor.number(1)
  const allowed = version === 5 ? CODES_5[type]! : type === 'connack' ? [0, 1, 2, 3, 4, 5] : [0, 1, 2, 0x80]
  check(allowed.includes(code), `reason code 0x${code.toString(16)} in ${type}`)
  return code
}

function readProperties(cursor: Cursor, type: PacketName): ReceivedProperties {
  const length = cursor.varint()
  const inner = new Cursor(cursor.take(length))
  const found: ReceivedProperties = {}
  while (inner.left > 0) {
    const [name, wire] = PROPERTIES_BY_ID.get(inner.varint()) ?? ['user', 'pair']
    check(ALLOWED[type]!.includes(name), `property ${name} in ${type}`)
    const value = readValue(inner, wire)
    if (name === 'user' || name === 'subscriptionId') {
      const list = (found[name] ??= []) as unknown[]
      list.push(value)
      continue
    }
    check(!(name in found), `property ${name} twice`)
    found[name] = value as number | string
  }
  return found
}

function readValue(cursor: Cursor, wire: Wire): number | string | [string, string] {
  if (wire === 'u8') return cursor.number(1)
  if (wire === 'u16') return cursor.number(2)
  if (wire === 'u32') return cursor.number(4)
  if (wire === 'varint') return cursor.varint()
  if (wire === 'pair') return [cursor.string(), cursor.string()]
  if (wire === 'string') return cursor.string()
  return cursor.take(cursor.number(2)).toString('latin1')
}
