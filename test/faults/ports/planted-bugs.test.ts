/** An exception before a login, in the API or in gRPC costs one connection or request of a real node, and is logged. */

import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { join } from 'node:path'
import { afterAll, beforeEach, expect, test } from 'vitest'
import type { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { type Conversation, converse, ECHO } from './conversation.ts'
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
  UPGRADE,
  wsFrame,
} from './encoding.ts'
import { NodeWithPorts, portsOf, TOKEN } from './node.ts'
import type { Bug } from './plant.ts'

const HEADERS: Header[] = Object.entries({ Host: '127.0.0.1', 'X-Forwarded-For': '192.0.2.1' })
const AUTHORIZATION: Header = ['authorization', `Bearer ${TOKEN}`]
const CONNECT = wire.connect({ version: 4, clientId: 'pump' })
const MQTT = Buffer.concat([CONNECT, wire.PINGREQ, wire.disconnect()])
const LIST_CLIENTS = '/flockmq.mqtt.v1.Mqtt/ListClients'
const CONNACK = '\x20\x02\x00\x00'

const get = (path: string, ...headers: Header[]) =>
  httpHead(`GET ${path} HTTP/1.1`, [...HEADERS, ...headers, ['Connection', 'close']])
const call = (path: string) =>
  h2Connection(
    h2Headers(1, [...grpcHeaders(path), AUTHORIZATION]),
    h2Frame(H2.DATA, END_STREAM, 1, grpcMessage(Buffer.alloc(0))),
  )

/** A valid request of each protocol, and a part of its response. */
const VALID: Record<string, [request: Buffer, response: string]> = {
  mqtt: [MQTT, CONNACK],
  ws: [Buffer.concat([httpHead('GET /mqtt HTTP/1.1', [...HEADERS, ...UPGRADE]), wsFrame(0x82, MQTT)]), CONNACK],
  http: [get('/'), '200 OK'],
  api: [get('/api/v1/members', AUTHORIZATION), '200 OK'],
  grpc: [call(LIST_CLIENTS), ECHO],
}

type Row = Bug & { ports: string[]; bytes?: Buffer }

const BUGS: Row[] = [
  {
    name: 'the start of a handshake',
    ports: ['tcp-proxy'],
    file: 'mqtt/listener/trusted-proxies.ts',
    method: 'TrustedProxies.has',
  },
  {
    name: 'a PROXY header',
    ports: ['tcp-proxy', 'http-proxy', 'wss-proxy'],
    method: 'Buffer.subarray',
    caller: 'proxy-stage.ts',
  },
  { name: 'a ClientHello', ports: ['tls', 'https-proxy'], method: 'Socket.read', caller: 'record-size.ts' },
  { name: 'a session ticket', ports: ['tls'], method: 'Buffer.subarray', caller: 'session-tickets.ts' },
  { name: 'the end of a TLS handshake', ports: ['wss'], file: 'mqtt/listener/ws-stage.ts', method: 'WsStage.start' },
  {
    name: 'an upgrade',
    ports: ['ws', 'wss'],
    file: 'mqtt/listener/trusted-proxies.ts',
    method: 'TrustedProxies.ignores',
  },
  { name: 'a WebSocket frame', ports: ['ws', 'wss'], file: 'mqtt/listener/ws-frames.ts', method: 'WsFrames.read' },
  {
    name: 'the handler',
    ports: ['tcp', 'tls', 'ws'],
    file: 'mqtt/session/session.ts',
    method: 'Session.postponeDeadline',
  },
  { name: 'the handler', ports: ['http'], file: 'mqtt/http/server.ts', method: 'HttpDeviceServer.accept' },
  { name: 'an MQTT frame', ports: ['tcp', 'tls', 'ws'], file: 'mqtt/codec/frame.ts', method: 'FrameReader.next' },
  { name: 'a login', ports: ['tcp', 'wss'], file: 'mqtt/lifecycle/exclusions.ts', method: 'Exclusions.admit' },
  {
    name: 'the report of a refusal',
    ports: ['tcp'],
    bytes: wire.PINGREQ,
    file: 'mqtt/metrics/client-events.ts',
    method: 'ClientEvents.refused',
  },
  {
    name: 'an HTTP request',
    ports: ['http', 'https', 'api'],
    file: 'base/net/http-pipelining.ts',
    method: 'RequestPipeline.began',
  },
  {
    name: "a device's request",
    ports: ['http'],
    file: 'mqtt/http/handler.ts',
    method: 'DeviceHandler.respond',
    kind: 'rejection',
  },
  {
    name: 'a malformed request',
    ports: ['http'],
    bytes: MQTT,
    file: 'mqtt/http/handler.ts',
    method: 'DeviceHandler.report',
  },
  {
    name: 'an accept',
    ports: ['api', 'rpc'],
    file: 'rpc/access/unauthenticated-connections.ts',
    method: 'UnauthenticatedConnections.add',
  },
  {
    name: 'an API request',
    ports: ['api'],
    file: 'api/admission.ts',
    method: 'AdmittedRequest.run',
    kind: 'rejection',
  },
  {
    name: 'a gRPC stream',
    bytes: Buffer.concat([call(LIST_CLIENTS), h2Frame(H2.GOAWAY, 0, 0, Buffer.alloc(8))]),
    ports: ['rpc'],
    file: 'rpc/grpc/service-gateway.ts',
    method: 'ServiceGateway.handles',
  },
  {
    name: 'a gRPC token',
    ports: ['rpc'],
    file: 'rpc/grpc/call-authenticator.ts',
    method: 'CallAuthenticator.identify',
  },
  { name: 'gRPC reflection', ports: ['rpc'], method: 'Duplex.write', caller: 'reflection.ts' },
  {
    name: 'a link before its proof',
    ports: ['rpc'],
    bytes: call('/flockmq.link.v1.Link/Connect'),
    method: 'Acceptor.step',
    file: 'rpc/link/core/acceptor.ts',
    caller: 'incoming.ts',
  },
]

const node = new NodeWithPorts({
  program: 'src/main.ts',
  nodeFlags: ['--import', join(import.meta.dirname, 'plant.ts')],
})
const bugFile = join(node.fleet.directory, 'bug.json')
node.process.options.env = { PLANTED_BUG: bugFile }
let plants = 0
let bystander: RawClient

beforeEach(async () => {
  if (node.process.up && node.process.exitReport === null) return
  await node.process.kill()
  await node.start()
  plants = 0
  bystander = await rawConnect(node.process.port('tcp'), { clientId: 'bystander', keepAlive: 0 })
})
afterAll(() => node.end())

async function plant(bug: Bug | null): Promise<void> {
  writeFileSync(bugFile, JSON.stringify(bug))
  node.process.signal('SIGUSR2')
  await node.process.logged(new RegExp(`plant ${++plants} is in place`))
}

function validOn(name: string): Conversation & { response: string } {
  const { protocol, hasProxy, hasTls } = portsOf(false).find((port) => port.name === name)!
  const [bytes, response] = VALID[protocol]!
  const proxy = hasProxy ? Buffer.from('PROXY TCP4 192.0.2.1 127.0.0.1 1 1\r\n') : undefined
  return { proxy, tls: hasTls ? {} : undefined, bytes, response }
}

const CASES = BUGS.flatMap(({ ports, ...bug }) =>
  ports.map((port) => ({ ...bug, port, name: `${bug.name} on ${port}` })),
)

test.for(CASES)('a bug in $name costs only its connection or request', async ({ port, bytes, ...bug }) => {
  const valid = validOn(port)
  await plant(bug)
  await converse(node, port, { ...valid, ...(bytes && { bytes }) })
  await node.process.logged(
    new RegExp(`ERROR .*(report this bug|internal error|unexpected error).*planted in ${bug.name}`),
  )
  await plant(null)

  expect(await converse(node, port, valid)).toContain(valid.response)
  bystander.send(wire.PINGREQ)
  await bystander.expect('pingresp')
  await node.released(1)
})

test('a bug in a gRPC method fails only its call', async () => {
  const session = connect(`http://127.0.0.1:${node.process.port('rpc')}`)
  const listClients = async () => {
    const stream = session.request(Object.fromEntries([...grpcHeaders(LIST_CLIENTS), AUTHORIZATION]))
    stream.end(grpcMessage(protoField(1, 'default'))).resume()
    return (await once(stream, 'response'))[0]['grpc-status']
  }
  await plant({ name: 'a method', file: 'mqtt/client.ts', method: 'MqttServiceClient.pages', kind: 'rejection' })
  expect(await listClients()).toBe('14')
  await node.process.logged(/ERROR .*report this bug.*planted in a method/)
  await plant(null)
  // A call that succeeds has its status in the trailers.
  expect(await listClients()).toBeUndefined()
  session.destroy()
})

async function expectExit(bug: Bug, provoke: () => unknown): Promise<void> {
  await plant(bug)
  await provoke()
  const { code, stdout } = await node.process.ended
  expect(code).toBe(1)
  expect(stdout).toMatch(new RegExp(`Uncaught error: exiting.*planted in ${bug.name}`))
}

const IN_FRAME = { name: 'a frame', file: 'mqtt/codec/frame.ts', method: 'FrameReader.next' }

test('a broken invariant still ends the process', async () => {
  await expectExit({ ...IN_FRAME, kind: 'invariant' }, () => converse(node, 'wss', validOn('wss')))
})

test('a broken invariant in an API request ends the process', { tags: 'long' }, async () => {
  const bug = { name: 'a request', file: 'api/admission.ts', method: 'AdmittedRequest.run', kind: 'invariant' }
  await expectExit(bug, () => converse(node, 'api', validOn('api')))
})

test('a broken invariant in a gRPC method ends the process', { tags: 'long' }, async () => {
  const session = connect(`http://127.0.0.1:${node.process.port('rpc')}`).on('error', () => {})
  await expectExit(
    { name: 'a method', file: 'mqtt/client.ts', method: 'MqttServiceClient.pages', kind: 'invariant' },
    () => {
      const stream = session.request(Object.fromEntries([...grpcHeaders(LIST_CLIENTS), AUTHORIZATION]))
      stream.on('error', () => {}).end(grpcMessage(protoField(1, 'default')))
    },
  )
})

test('a bug in an open session still ends the process', { tags: 'long' }, async () => {
  const client = new WebSocket(`ws://127.0.0.1:${node.process.port('ws')}/mqtt`, 'mqtt')
  await once(client, 'open')
  client.send(CONNECT)
  await once(client, 'message')
  await expectExit(IN_FRAME, () => client.send(wire.PINGREQ))
})
