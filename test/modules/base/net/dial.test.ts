/** Outgoing connections of every kind: to a name with several addresses, and with `tls.serverName`. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer as createHttpsServer, request } from 'node:https'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { Worker } from 'node:worker_threads'
import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { loadTls } from '../../../../src/base/net/client-tls.ts'
import { dial, startTls } from '../../../../src/base/net/dial.ts'
import { HttpClient, type HttpClientOptions } from '../../../../src/base/net/http-client.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { openHttp } from '../../../../src/command/http.ts'
import { kafkaDriver } from '../../../../src/connectors/kafka/driver.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { openSocket } from '../../../../src/mqtt-client/transport.ts'
import { connectPostgres } from '../../../../src/postgres-client/postgres.ts'
import { Dialer } from '../../../../src/rpc/grpc/dialer.ts'
import { probeRpc } from '../../../../src/rpc/grpc/probe.ts'
import { GrpcTransport } from '../../../../src/rpc/grpc/transport.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { until, WAIT_MS_MAX } from '../../../support/wait.ts'
import { kafkaConnector } from '../../connectors/kafka/fixtures.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

/**
 * The addresses of every name, and the attempts to connect. `::1` never responds. If it is among the addresses, 127.0.0.1
 * responds only after the attempt for `::1` has begun, as over a long round trip.
 */
const network = vi.hoisted(() => ({ addresses: [] as string[], silent: [] as Socket[], slow: [] as (() => void)[] }))

// The files of a worker share their modules, so the mocks must reach fresh ones and must not outlast this file.
vi.hoisted(() => vi.resetModules())
afterAll(() => {
  vi.doUnmock('../../../../src/base/net/resolve-host.ts')
  vi.doUnmock('node:net')
  vi.resetModules()
})

vi.mock('../../../../src/base/net/resolve-host.ts', () => ({ resolveHost: async () => network.addresses }))
vi.mock(import('node:net'), async (original) => {
  const net = await original()
  const connect = (options: { host: string; port: number }): Socket => {
    const socket = new net.Socket()
    if (options.host === '::1') {
      network.silent.push(socket)
      for (const respond of network.slow.splice(0)) respond()
    } else if (network.addresses.indexOf('::1') > 0)
      network.slow.push(() => socket.destroyed || socket.connect(options))
    else socket.connect(options)
    return socket
  }
  return { ...net, connect: connect as typeof net.connect }
})

beforeEach(() => void Object.assign(network, { addresses: ['127.0.0.1'], silent: [], slow: [] }))

const NEVER = new AbortController().signal
const NO_TLS = { ca: null, cert: null, key: null, serverName: null, verify: true }

async function listen(server: Server, host = '127.0.0.1', port = 0): Promise<number> {
  const sockets: Socket[] = []
  server.on('connection', (socket) => sockets.push(socket.on('error', () => {})))
  await once(server.listen(port, host), 'listening')
  onTestFinished(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return (server.address() as AddressInfo).port
}

function httpClient(url: string, options: Partial<HttpClientOptions> = {}): HttpClient {
  const limits = { deadlineMs: WAIT_MS_MAX, connectionsMax: 1, responseBytesMax: 100 }
  const client = new HttpClient({ clock: systemClock, url, ...limits, ...options })
  onTestFinished(() => client.close())
  return client
}

async function mqtt(url: string, tls = {}): Promise<void> {
  const socket = await openSocket(new URL(url), { tls, caSetting: 'ca' })
  socket.on('error', () => {}).end('x')
}

function kafka(broker: string, options = {}): Promise<void> {
  const connector = kafkaConnector({
    brokers: [broker],
    timeoutMs: WAIT_MS_MAX,
    out: [{ filter: '#', topic: 't' }],
    ...options,
  })
  return kafkaDriver.test({ connector, clusterId: 'c', clock: systemClock, logger: silentLogger, signal: NEVER })
}

function link(address: string, secrets: string[], connected = () => {}): Promise<string> {
  const target = { node: 'peer' as NodeId, address, kind: 'raft' } as const
  const transport = new GrpcTransport(new Dialer({ secrets, tls: null }))
  return new Promise((closed) => transport.dial(target, { connected, packet() {}, closed }))
}

describe('a name with a slow address, and one that never responds', () => {
  const proxied = (at: string) => ({ environment: { userAgent: 'test', variables: { https_proxy: `http://${at}` } } })
  const command = { method: 'GET', headers: {}, body: null, signal: NEVER, cert: null }
  const database = { connectTimeoutMs: WAIT_MS_MAX, applicationName: 'test' }
  const clients: Record<string, (at: string) => Promise<unknown>> = {
    MQTT: (at) => mqtt(`mqtt://${at}`),
    WebSocket: (at) => mqtt(`ws://${at}`),
    HTTP: (at) => httpClient(`http://${at}`).call(null),
    proxy: (at) => httpClient('https://behind.test', proxied(at)).call(null),
    PostgreSQL: (at) =>
      connectPostgres({ url: `postgres://u@${at}/d?sslmode=disable`, password: null, tls: NO_TLS }, database),
    Kafka: kafka,
    'RPC probe': (address) => probeRpc({ address, cluster: 'c', secrets: [], tls: null, timeoutMs: WAIT_MS_MAX }),
    command: (at) => openHttp(`http://${at}/`, command),
  }

  test.each(Object.keys(clients))('%s connects to the slow one, and ends the other attempt', async (name) => {
    network.addresses = ['127.0.0.1', '::1']
    let requests = 0
    const port = await listen(createServer((socket) => socket.once('data', () => ++requests && socket.destroy())))
    await clients[name]!(`localhost:${port}`).catch(() => {})
    await until(() => expect(requests).toBe(1))
    expect(network.silent.map(({ destroyed }) => destroyed)).toEqual([true])
  })

  test('the silent one may also come first', async () => {
    network.addresses = ['::1', '127.0.0.1']
    const socket = await dial({ host: 'localhost', port: await listen(createServer()) }, NEVER)
    expect([socket.remoteAddress, network.silent[0]!.destroyed]).toEqual(['127.0.0.1', true])
    socket.destroy()
  })

  test('an abort ends all attempts', async () => {
    network.addresses = ['::1']
    const abort = new AbortController()
    const dialling = dial({ host: 'localhost', port: 1 }, abort.signal)
    await until(() => expect(network.silent).toHaveLength(1))
    abort.abort(new Error('stopped'))
    await expect(dialling).rejects.toThrow('stopped')
    expect(network.silent[0]!.destroyed).toBe(true)
  })

  test('if all addresses refuse, so does the name', async () => {
    network.addresses = ['127.0.0.1', '127.0.0.1']
    const [port] = await freePorts(1)
    await expect(dial({ host: 'localhost', port: port! }, NEVER)).rejects.toMatchObject({ code: 'ECONNREFUSED' })
  })
})

test("a link between nodes uses the node's resolver, and its handshake begins only after that of TLS", async () => {
  // The system's resolver has 127.0.0.1 for this name.
  network.addresses = ['127.0.0.2']
  const server = createServer((socket) => socket.once('data', () => socket.destroy()))
  await once(server.listen(0, '127.0.0.2'), 'listening')
  onTestFinished(() => void server.close())
  const address = `localhost:${(server.address() as AddressInfo).port}`
  const [plain, secured] = [vi.fn(), vi.fn()]
  await link(address, [], plain)
  await link(address, ['secret'], secured)
  expect([plain, secured].map(({ mock }) => mock.calls.length)).toEqual([1, 0])
})

test('closing a link closes its connections to all addresses of the peer', async () => {
  network.addresses = ['127.0.0.1', '127.0.0.2']
  const open = new Set<Socket>()
  const silent = () => createServer((socket) => open.add(socket.resume().on('close', () => open.delete(socket))))
  const port = await listen(silent())
  await listen(silent(), '127.0.0.2', port)
  const target = { node: 'peer' as NodeId, address: `localhost:${port}`, kind: 'raft' } as const
  const transport = new GrpcTransport(new Dialer({ secrets: ['secret'], tls: null }))
  const wire = transport.dial(target, { connected() {}, packet() {}, closed() {} })
  await until(() => expect([...open].filter(({ bytesRead }) => bytesRead > 0)).toHaveLength(2))
  wire.close()
  await until(() => expect(open.size).toBe(0))
})

describe('tls.serverName', () => {
  const authority = new Authority()
  const pem = authority.issue('server', '/CN=localhost')
  afterAll(() => authority.remove())
  const optionsOf = (serverName: string | null) => ({ ...NO_TLS, ca: authority.ca.cert, serverName })
  const clients: Record<string, (at: string, name: string | null) => Promise<unknown>> = {
    mqtts: async (at, name) => mqtt(`mqtts://${at}`, await loadTls(optionsOf(name))),
    wss: async (at, name) => mqtt(`wss://${at}`, await loadTls(optionsOf(name))),
    https: async (at, name) => httpClient(`https://${at}`, { tls: await loadTls(optionsOf(name)) }).call(null),
    Kafka: (at, name) => kafka(at, { tls: { enabled: true, ...optionsOf(name) } }),
  }
  const start = async () => {
    const server = createHttpsServer(
      { cert: readFileSync(pem.cert), key: readFileSync(pem.key), ALPNProtocols: ['mqtt', 'http/1.1'] },
      (_, response) => response.end(),
    )
    return { server, at: `localhost:${await listen(server)}` }
  }

  test.each(Object.keys(clients))('%s checks an IP address without sending it', async (client) => {
    const { server, at } = await start()
    for (const [name, sent] of [
      ['127.0.0.1', false],
      ['hooks.test', 'hooks.test'],
      [null, 'localhost'],
    ] as const) {
      const secured = once(server, 'secureConnection')
      const outcome = await clients[client]!(at, name).then(() => '', String)
      expect(outcome).not.toMatch(/altname|ServerName|ERR_/i)
      expect(((await secured)[0] as TLSSocket).servername).toBe(sent)
    }
    await expect(clients[client]!(at, '127.0.0.9')).rejects.toThrow(/altname/i)
  })

  test('HTTPS works with a server that would respond to the handshake before the request has the socket', async () => {
    const code = `const { parentPort, workerData } = require('node:worker_threads')
      const server = require('node:https').createServer(workerData, (_, response) => response.end())
      server.listen(0, '127.0.0.1', () => parentPort.postMessage(server.address().port))`
    const workerData = { cert: readFileSync(pem.cert, 'utf8'), key: readFileSync(pem.key, 'utf8') }
    const server = new Worker(code, { eval: true, execArgv: [], workerData })
    onTestFinished(async () => void (await server.terminate()))
    const target = { host: '127.0.0.1', port: (await once(server, 'message'))[0] as number }
    const socket = startTls(await dial(target, NEVER), target.host, await loadTls(optionsOf(null)))
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
    const [response] = await once(request({ ...target, createConnection: () => socket }).end(), 'response')
    expect(response.resume().statusCode).toBe(200)
  })

  test('HTTPS keeps its connection', async () => {
    const { server, at } = await start()
    let connections = 0
    server.on('connection', () => connections++)
    const client = httpClient(`https://${at}`, { tls: await loadTls(optionsOf('127.0.0.1')) })
    for (let call = 0; call < 2; call++) await client.call(null)
    expect(connections).toBe(1)
  })
})
