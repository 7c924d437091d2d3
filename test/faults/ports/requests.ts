/** Generates well-formed requests. `test/faults/fuzz` feeds the parsers with malformed ones. */
import { METHODS } from 'node:http'
import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import * as wire from '../../clients/conformance/wire.ts'
import type { Conversation } from './conversation.ts'
import {
  END_STREAM,
  grpcHeaders,
  grpcMessage,
  H2,
  type Header,
  h2Connection,
  h2Frame,
  h2Headers,
  httpHead,
  protoField,
  proxyTlv,
  proxyV2,
  REFLECTION,
  UPGRADE,
  wsFrame,
} from './encoding.ts'
import { type Port, TOKEN } from './node.ts'

const { constantFrom: pick } = fc
const join = (parts: readonly Uint8Array[]) => Buffer.concat(parts)
const maybe = <Value>(value: fc.Arbitrary<Value>) => fc.option(value, { nil: undefined, freq: 2 })
const mostly = <Value>(usual: fc.Arbitrary<Value>, other: fc.Arbitrary<Value>) =>
  fc.oneof({ arbitrary: usual, weight: 3 }, other)
const few = <Value>(value: fc.Arbitrary<Value>, minLength = 0) => fc.array(value, { minLength, maxLength: 4 })
const bytesOf = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const bytes = fc.uint8Array({ maxLength: 40 }).map((each): Buffer => Buffer.from(each))
const word = fc.stringMatching(/^[a-z0-9]{1,8}$/)
const name = fc.oneof(word, fc.string({ unit: 'grapheme' }), pick('', '__proto__', 'a/b', 'acme:pump', '$SYS/#', '+'))
const percent = fc.integer({ min: 0, max: 100 })

/** Generates some of the table's headers, mostly with a listed value. A name may repeat. */
function headersFrom(table: Record<string, string[]>): fc.Arbitrary<Header[]> {
  const other = fc.string().map((text) => text.trim())
  const rows = Object.entries(table).map(([key, values]) => fc.tuple(fc.constant(key), mostly(pick(...values), other)))
  return few(fc.oneof(...rows))
}

const proxyAddresses = fc.oneof(
  bytesOf(12).map((addresses) => ({ family: 0x11, addresses })),
  bytesOf(36).map((addresses) => ({ family: 0x21, addresses })),
  bytesOf(216).map((addresses) => ({ family: 0x31, addresses })),
  fc.constant({ family: 0, addresses: Buffer.alloc(0) }),
)
const proxyField = fc.oneof(
  fc.tuple(pick(1, 2, 4, 5, 0x30, 0xea), bytes).map(([type, value]) => proxyTlv(type, value)),
  pick('o=acme&end', 'ou=%zz&end', 'o=').map((fields) => proxyTlv(5, Buffer.from(fields))),
  fc
    .tuple(pick(7, 1, 0), pick(0, 10), name)
    .map(([flags, result, cn]) => proxyTlv(0x20, wire.u8(flags), wire.u32(result), proxyTlv(0x22, Buffer.from(cn)))),
)
const proxyHeader = fc.oneof(
  fc
    .oneof(
      fc.tuple(fc.ipV4(), fc.nat(65_535)).map(([address, port]) => `TCP4 ${address} 127.0.0.1 ${port} 1`),
      fc.ipV6().map((address) => `TCP6 ${address} ::1 1 1`),
      fc.constant('UNKNOWN'),
    )
    .map((line): Buffer => Buffer.from(`PROXY ${line}\r\n`)),
  fc
    .tuple(pick(1, 0), proxyAddresses, few(proxyField))
    .map(([command, { family, addresses }, fields]) => proxyV2(command, family, addresses, ...fields)),
)

const tlsOptions = fc.record(
  {
    maxVersion: pick('TLSv1.3', 'TLSv1.2'),
    ALPNProtocols: fc.subarray(['mqtt', 'http/1.1', 'h2', 'x-amzn-mqtt-ca']),
    servername: pick('localhost', 'other.test'),
    hasCertificate: mostly(fc.constant(true), fc.constant(false)),
  },
  { requiredKeys: ['hasCertificate'] },
)

const mqttPackets = pick<wire.Version[]>(5, 4, 3).chain((version) => {
  const properties = fc.record(
    { sessionExpiry: fc.nat(5), maximumPacketSize: fc.nat(60), receiveMaximum: fc.nat(2) },
    { requiredKeys: [] },
  )
  const connect = fc.record(
    {
      clientId: name,
      clean: fc.boolean(),
      keepAlive: fc.nat(65_535),
      username: name,
      password: bytes,
      will: fc.record({ topic: name, payload: bytes, qos: fc.nat(2) }),
      properties: mostly<wire.Properties>(properties, fc.record({ authMethod: word })),
    },
    { requiredKeys: [] },
  )
  const first = connect.map((fields) => wire.connect({ version, ...fields }))
  const packet = fc.oneof(
    fc
      .record({ topic: name, payload: bytes, qos: fc.nat(2) })
      .map((it) => wire.publish({ version, packetId: 1, ...it })),
    name.map((filter) => wire.subscribe({ version, packetId: 2, filters: [[filter, 1]] })),
    pick(wire.PINGREQ, wire.ack('puback', 1), wire.ack('pubrel', 1), wire.auth(0x18, {})),
    first,
  )
  return fc.tuple(mostly(first, packet), few(packet)).map(([one, rest]) => join([one, ...rest, wire.disconnect()]))
})

const AUTHORIZATIONS = [`Bearer ${TOKEN}`, 'Bearer', 'Basic YTpi', 'Basic /w==']
const httpHeaders = headersFrom({
  Connection: ['close', 'keep-alive', 'Upgrade', 'keep-alive, Upgrade'],
  Upgrade: ['websocket', 'h2c', 'TLS/1.3'],
  Expect: ['100-continue'],
  Host: ['localhost', '[::1]:1', ''],
  Origin: ['http://localhost', 'null', '\xff'],
  Authorization: AUTHORIZATIONS,
  'Content-Type': ['application/json', 'text/plain; charset=utf-8', ';'],
  'Content-Encoding': ['gzip'],
  Range: ['bytes=0-', 'bytes=-1', 'bytes=9-1'],
  'If-None-Match': ['*'],
  'X-Forwarded-For': ['192.0.2.1', '192.0.2.1, ::1', ','],
  'Access-Control-Request-Method': ['POST'],
  'Sec-WebSocket-Protocol': ['mqtt', 'mqttv3.1, mqtt', ','],
  'Sec-WebSocket-Version': ['8'],
  'Sec-WebSocket-Extensions': ['permessage-deflate'],
})
/** Headers that only have an effect together. The last set exceeds the number of headers that `node:http` shows. */
const httpHeaderSets = pick<Header[][]>(
  [],
  [['Authorization', AUTHORIZATIONS[0]!]],
  UPGRADE,
  Object.entries({ Connection: 'Upgrade, HTTP2-Settings', Upgrade: 'h2c', 'HTTP2-Settings': 'AAMAAABk' }),
  Object.entries({ Authorization: AUTHORIZATIONS[0]!, 'Content-Type': 'application/json' }),
  [...UPGRADE, ...Array.from({ length: 2_100 }, (): Header => ['a', ''])],
)
const httpContent = fc.oneof(
  bytes,
  fc.json().map((text) => Buffer.from(text)),
  pick(Buffer.from('{"topic":"a","payload":"b"}'), Buffer.alloc(70_000, 'x')),
)
const httpBody = fc.oneof(
  fc.constant<{ headers: Header[]; body: Buffer }>({ headers: [], body: Buffer.alloc(0) }),
  httpContent.map((body) => ({ headers: [['Content-Length', String(body.length)] as const], body })),
  fc.tuple(few(httpContent), pick('', ';a=b'), pick('', 'Trailing: 1\r\n')).map(([chunks, extension, trailer]) => {
    const framed = chunks
      .filter(({ length }) => length > 0)
      .flatMap((chunk) => [Buffer.from(`${chunk.length.toString(16)}${extension}\r\n`), chunk, Buffer.from('\r\n')])
    return {
      headers: [['Transfer-Encoding', 'chunked'] as const],
      body: join([...framed, Buffer.from(`0\r\n${trailer}\r\n`)]),
    }
  }),
)

/** Generates pipelined requests, of which the last closes the connection. */
function httpRequests(...paths: string[]): fc.Arbitrary<Buffer> {
  const otherTarget = fc.oneof(
    fc.webPath().map((path) => path || '/'),
    pick('*', '//', '/%', '/%00', 'http://127.0.0.1/mqtt', '127.0.0.1:1'),
  )
  const request = fc
    .record({
      method: mostly(pick('GET', 'POST'), fc.oneof(pick('HEAD', 'PUT', 'OPTIONS', 'CONNECT'), pick(...METHODS))),
      target: mostly(pick(...paths), otherTarget),
      query: mostly(
        fc.constant(''),
        fc.oneof(
          pick('?qos=1&retain=true', '?payload=%ff'),
          fc.webQueryParameters().map((it) => `?${it}`),
        ),
      ),
      version: mostly(fc.constant('1.1'), pick('1.0', '2.0', '0.9')),
      host: mostly(fc.constant<Header[]>([['Host', '127.0.0.1']]), fc.constant([])),
      set: httpHeaderSets,
      headers: httpHeaders,
      content: httpBody,
    })
    .map(({ method, target, query, version, host, set, headers, content }) => {
      const line = `${method} ${target}${query} HTTP/${version}`
      return join([httpHead(line, [...host, ...set, ...headers, ...content.headers]), content.body])
    })
  const last = httpHead('GET / HTTP/1.1', Object.entries({ Host: '127.0.0.1', Connection: 'close' }))
  return few(request, 1).map((requests) => join([...requests, last]))
}

const wsSession = fc
  .tuple(httpHeaders, mqttPackets, fc.nat(20), few(fc.tuple(pick(0x89, 0x8a, 0x81, 0x88), bytes)))
  .map(([headers, packets, split, others]) =>
    join([
      httpHead('GET /mqtt HTTP/1.1', [['Host', '127.0.0.1'], ...UPGRADE, ...headers]),
      wsFrame(0x02, packets.subarray(0, split)),
      ...others.map(([first, payload]) => wsFrame(first, payload)),
      wsFrame(0x80, packets.subarray(split)),
      wsFrame(0x88, wire.u16(1_000)),
    ]),
  )

const grpcCall = fc.record({
  path: pick(
    '/grpc.health.v1.Health/Check',
    '/grpc.health.v1.Health/Watch',
    REFLECTION,
    '/flockmq.link.v1.Link/Connect',
    '/flockmq.node.v1.Node/GetStatus',
    '/flockmq.mqtt.v1.Mqtt/Publish',
    '/flockmq.mqtt.v1.Mqtt/ListClients',
    '/flockmq.mqtt.v1.Mqtt/GetLocalClient',
    '/flockmq.%',
    '/',
  ),
  method: mostly(fc.constant('POST'), pick('GET', 'HEAD', 'OPTIONS', 'CONNECT')),
  type: mostly(fc.constant('application/grpc'), pick('application/grpc+proto', 'application/json', '')),
  token: pick<Header[][]>([['authorization', AUTHORIZATIONS[0]!]], []),
  headers: headersFrom({
    authorization: AUTHORIZATIONS,
    'grpc-timeout': ['1n', '0m', '10S', '99999999H'],
    'grpc-encoding': ['gzip', 'deflate', 'identity'],
    'grpc-accept-encoding': ['gzip'],
    'trace-bin': ['AAAA', 'a,b'],
    'flockmq-caller': ['00'],
    'flockmq-node': ['n2'],
    'content-length': ['0', '5'],
    expect: ['100-continue'],
  }),
  messages: few(
    fc
      .tuple(
        fc.oneof(few(fc.tuple(fc.integer({ min: 1, max: 7 }), name).map((it) => protoField(...it))).map(join), bytes),
        mostly(fc.constant(false), fc.constant(true)),
      )
      .map(([message, isCompressed]) => (isCompressed ? grpcMessage(gzipSync(message), 1) : grpcMessage(message))),
  ),
  end: pick('data', 'headers', 'trailers', 'reset', 'never'),
})
const grpcCalls = few(grpcCall, 1).map((calls) => {
  const frames = calls.flatMap(({ path, method, type, token, headers, messages, end }, index) => {
    const stream = 2 * index + 1
    const all = [...grpcHeaders(path, method, type), ...token, ...headers]
    if (end === 'headers') return h2Headers(stream, all, END_STREAM)
    const last = {
      data: h2Frame(H2.DATA, END_STREAM, stream),
      trailers: h2Headers(stream, [['trailing', '1']], END_STREAM),
      reset: h2Frame(H2.RST_STREAM, 0, stream, wire.u32(index % 2 === 0 ? 8 : 2)),
      never: h2Frame(H2.PING, 0, 0, Buffer.alloc(8)),
    }
    return [h2Headers(stream, all), ...messages.map((message) => h2Frame(H2.DATA, 0, stream, message)), last[end]]
  })
  return h2Connection(...frames)
})

const API_PATHS = [
  '/healthz',
  '/readyz',
  '/console/',
  '/api/v1/members',
  '/api/v1/tenants/default/publish',
  '/api/v1/tenants/default/clients',
]
const REQUESTS: Record<Port['protocol'], fc.Arbitrary<Buffer>> = {
  mqtt: mqttPackets,
  ws: fc.oneof(httpRequests('/mqtt', '/'), wsSession),
  http: httpRequests('/', '/sensors/1', '/$SYS/a'),
  api: mostly(httpRequests(...API_PATHS), httpRequests(...API_PATHS, '/metrics', '/api/docs')),
  grpc: grpcCalls,
  gossip: bytes.map((frame) => join([wire.u32(frame.length), frame])),
}

/** Generates connections to a port. Some speak the protocol of another port, as a client with a wrong URL does. */
export function conversationsOf({ protocol, hasProxy, hasTls }: Port): fc.Arbitrary<Conversation> {
  const how = pick('end', 'destroy', 'reset')
  const cut = fc.record({ how, at: fc.oneof(fc.constant(100), percent) })
  const layers = {
    proxy: hasProxy ? proxyHeader : fc.constant(undefined),
    tls: hasTls ? tlsOptions : fc.constant(undefined),
    splits: few(percent),
  }
  const close = maybe(fc.oneof(cut, fc.record({ how, at: pick('response', 'handshake', 'proxy') })))
  const conversations = fc.oneof<fc.MaybeWeightedArbitrary<Conversation>[]>(
    { arbitrary: fc.record({ ...layers, bytes: REQUESTS[protocol], close }), weight: 7 },
    fc.record({ ...layers, bytes: fc.oneof(...Object.values(REQUESTS)), close: cut }),
  )
  if (protocol !== 'http' && protocol !== 'api') return conversations
  // After an upgrade that it has declined, `node:http` reports no parse error, so the node would close only at its deadline.
  return conversations.map((each) => {
    const mayStall = each.bytes.includes('\nUpgrade:') && (each.close?.at ?? 'response') === 'response'
    return mayStall ? { ...each, close: { how: 'end', at: 100 } } : each
  })
}
