import { randomBytes } from 'node:crypto'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type ConnectionOptions, connect, Server, type TLSSocket } from 'node:tls'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { WebSocket } from 'ws'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { type Listener, type ListenerOptions, Offload } from '../../../../src/mqtt/listener/index.ts'
import { builtMain } from '../../../build.ts'
import { ManualClock, recordingLogger } from '../../../plugin/helpers.ts'
import { CURVES, groupsServed } from '../../../support/tls-groups.ts'
import { until } from '../../../support/wait.ts'
import { Authority, Client, cleanup, dial, NO_TLS, open, type Seen, temporaryDirectory } from '../harness.ts'
import { stalledHandshake } from '../tls-clients.ts'

const authority = new Authority()
const server = authority.issue('server', '/CN=broker')
const device = authority.issue('device', '/O=acme/CN=device-1')
const ca = readFileSync(authority.ca.cert)
const DEVICE = { cert: readFileSync(device.cert), key: readFileSync(device.key) }
const MUTUAL = { ...NO_TLS, ...server, ca: authority.ca.cert, requireClientCert: true, tenantFromCert: 'o' } as const
let built = ''
beforeAll(async () => {
  built = join(dirname(await builtMain()), 'mqtt/listener/tls-offload/main.js')
})
afterAll(() => authority.remove())

interface Setup {
  listener?: Partial<ListenerOptions>
  program?: string
  handshakeTimeoutMs?: number
  onOpen?: (seen: Seen) => void
}

/** Starts a listener with TLS processes and a manual clock. */
async function start({ listener: options, program = built, handshakeTimeoutMs = 60_000, onOpen }: Setup = {}) {
  const manual = new ManualClock()
  const clock = { now: systemClock.now, monotonic: () => manual.monotonic(), after: manual.after.bind(manual) }
  const logger = recordingLogger()
  const offload = new Offload({ program, processesMax: 2, clock, logger })
  cleanup(() => {
    const stopped = offload.stop()
    manual.advance(60_000)
    return stopped
  })
  const given = { type: 'tls', tls: { ...NO_TLS, ...server }, ...options } as const
  const opened = await open(given, { clock, offload, handshakeTimeoutMs, logger }, onOpen)
  const { listener, seen } = opened
  return {
    ...opened,
    offload,
    manual,
    warnings: () => logger.lines.filter(({ level }) => level === 'warn').map(({ fields }) => fields),
    errors: () => logger.lines.filter(({ level }) => level === 'error').map(({ fields }) => fields.error),
    /** Advances the clock, no faster than the processes can answer pings. */
    async pass(seconds: number) {
      for (let left = seconds; left > 0; left -= 5) {
        for (const each of offload.processes) each.residentBytes = 0
        manual.advance(5_000)
        await until(() => offload.processes.every(({ residentBytes }) => residentBytes > 0))
      }
    },
    /** Connects and closes as many clients as are allowed before a burst begins. */
    async fillUp() {
      const before = listener.counters.handshakeAborted
      for (let i = 0; i < 20; i++) dial(listener).socket.end()
      await until(() => listener.counters.handshakeAborted === before + 20)
    },
    async join(more: ConnectionOptions = {}) {
      const count = seen.length
      const client = secure(listener, more)
      await until(() => seen.length > count && client.socket.authorized)
      return { client, node: seen[count]! }
    },
  }
}

function secure({ port }: Listener, options: ConnectionOptions = {}) {
  return new Client(connect({ host: '127.0.0.1', port, ca, ...options })) as Client & { socket: TLSSocket }
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

test('a CRL applies to the clients of a TLS process', async () => {
  const { listener, seen, offload, fillUp, join } = await start({
    listener: { tls: { ...MUTUAL, crl: authority.revoke([]) } },
  })
  await fillUp()
  const { node } = await join(DEVICE)
  expect(offload.processes[0]!.connections).toBe(1)
  authority.revoke([device])
  await listener.reloadCertificates()
  expect(listener.trust!.check(node.info.certificate!, null)?.problem).toContain('is revoked')
  const refused = secure(listener, DEVICE)
  await until(() => refused.closed && listener.counters.open === 1)
  expect([seen.length, listener.counters.tlsFailed, listener.counters.handshaking]).toEqual([1, 1, 0])
})

test('a TLS process reports the CA of a certificate, and why one was rejected', async () => {
  const tls = { ...NO_TLS, ...server, tenantCas: { north: authority.ca.cert } }
  const { offload, fillUp, join } = await start({ listener: { tls } })
  await fillUp()
  const certificate = { serial: '03', issuer: { name: 'CN=Test Authority' } }
  expect((await join(DEVICE)).node.info).toMatchObject({ certificateTenant: 'north', certificate })
  const { cert, key } = authority.issue('misused', '/CN=misused', { usage: 'serverAuth' })
  expect((await join({ cert: readFileSync(cert), key: readFileSync(key) })).node.info).toMatchObject({
    certificate: null,
    rejectedCertificate: { problem: expect.stringContaining('INVALID_PURPOSE'), tenant: 'north' },
  })
  expect(offload.processes[0]!.connections).toBe(2)
})

test('in a burst of TLS clients, the main thread does only the first twenty handshakes', async () => {
  const { listener, seen, offload, context } = await start()
  const given = vi.spyOn(Server.prototype, 'emit')
  onTestFinished(() => given.mockRestore())
  const clients = Array.from({ length: 100 }, () => secure(listener))
  for (const [i, { socket }] of clients.entries()) socket.write(`client ${i}`)
  await until(() => expect(seen.filter(({ bytes }) => bytes > 0)).toHaveLength(100))
  expect(given.mock.calls.filter(([event]) => String(event) === 'connection')).toHaveLength(20)
  expect(offload.processes).toHaveLength(1)
  expect(listener.counters).toMatchObject({ accepted: 100, open: 100, handshaking: 0 })
  for (const entry of seen) entry.transport.end(Buffer.from(`${entry.text()} from ${entry.info.remotePort}`))
  const ports = clients.map(({ socket }) => socket.localPort)
  await until(() => clients.every(({ closed }) => closed) && context.admission.open === 0)
  expect(clients.map(({ received }) => received)).toEqual(ports.map((port, i) => `client ${i} from ${port}`))
  expect(seen.map(({ closed }) => closed)).toEqual(Array(100).fill(null))
})

describe('a TLS process serves a client like the node does', () => {
  test('its certificate is required and described, and keys are exchanged on curves', async () => {
    const { listener, fillUp, join, offload } = await start({ listener: { tls: MUTUAL } })
    await fillUp()
    const { node } = await join(DEVICE)
    expect(offload.processes).toHaveLength(1)
    const known = { secure: true, remoteAddress: '127.0.0.1', certificateTenant: 'acme' }
    expect(node.info).toMatchObject({ ...known, certificate: { commonName: 'device-1' } })
    const none = secure(listener)
    await until(() => none.closed && listener.counters.tlsFailed === 1)
    expect(listener.counters).toMatchObject({ open: 1, handshaking: 0 })
    expect(await groupsServed(listener.port)).toEqual(CURVES)
  })

  test('an intermediate CA is trusted, its root is not, and the node logs why', async () => {
    const issuing = new Authority('Issuing', authority)
    onTestFinished(() => issuing.remove())
    const issued = issuing.issue('device', '/O=acme/CN=device-2')
    const { listener, fillUp, join, offload, warnings } = await start({
      listener: { tls: { ...MUTUAL, ca: issuing.ca.cert } },
    })
    await fillUp()
    const { node } = await join({ cert: readFileSync(issued.cert), key: readFileSync(issued.key) })
    expect(offload.processes[0]!.connections).toBe(1)
    expect(node.info.certificate?.commonName).toBe('device-2')
    secure(listener, DEVICE)
    await until(() => listener.counters.tlsFailed === 1)
    expect(warnings()).toEqual([
      { listener: 'test', address: '127.0.0.1', reason: expect.stringContaining('subject "device-1"') },
    ])
  })

  test('a TLS session that began in the node is resumed in the process', async () => {
    const { fillUp, join, offload, listener } = await start({ listener: { tls: MUTUAL } })
    const first = secure(listener, DEVICE)
    const session = await new Promise<Buffer>((resolve) => first.socket.once('session', resolve))
    await fillUp()
    const { client, node } = await join({ ...DEVICE, session })
    expect([offload.processes.length, client.socket.isSessionReused()]).toEqual([1, true])
    expect(node.info.certificate?.commonName).toBe('device-1')
  })

  test('with the certificate that is in use now', async () => {
    const files = { cert: join(temporaryDirectory(), 'cert.pem'), key: join(temporaryDirectory(), 'key.pem') }
    const use = (pem: typeof files) => [copyFileSync(pem.cert, files.cert), copyFileSync(pem.key, files.key)]
    use(server)
    const rig = await start({ listener: { tls: { ...NO_TLS, ...files } } })
    await rig.fillUp()
    expect((await rig.join()).client.socket.getPeerCertificate().subject.CN).toBe('broker')
    use(device)
    await rig.listener.reloadCertificates()
    expect((await rig.join()).client.socket.getPeerCertificate().subject.CN).toBe('device-1')
  })

  test('behind a PROXY header', async () => {
    const { listener, fillUp, join, offload } = await start({ listener: { proxyProtocol: 'required' } })
    await fillUp()
    const below = dial(listener)
    below.socket.write('PROXY TCP4 9.8.7.6 5.5.5.5 4321 8883\r\n')
    below.socket.removeAllListeners('data')
    const { node } = await join({ socket: below.socket })
    expect([offload.processes.length, node.info.remoteAddress, node.info.remotePort]).toEqual([1, '9.8.7.6', 4321])
  })

  test('over a WebSocket', async () => {
    const { listener, seen, fillUp, offload } = await start({ listener: { type: 'wss' } })
    await fillUp()
    const ws = new WebSocket(`wss://127.0.0.1:${listener.port}/mqtt`, ['mqtt'], { ca })
    cleanup(() => ws.terminate())
    const reported: unknown[] = []
    ws.on('open', () => ws.send(Buffer.from('hello')))
    ws.on('message', (data) => reported.push(String(data)))
    ws.on('close', (status) => reported.push(status))
    await until(() => seen[0]?.text() === 'hello')
    seen[0]!.transport.end(Buffer.from('bye'))
    await until(() => reported.length === 2 && seen[0]!.closed === null)
    expect([offload.processes.length, ...reported]).toEqual([1, 'bye', 1000])
  })

  test('a silent one is closed in time', async () => {
    const { listener, manual, offload, fillUp } = await start({ handshakeTimeoutMs: 1_500 })
    await fillUp()
    const silent = dial(listener)
    await until(() => silent.closed && listener.counters.handshakeTimeouts === 1)
    manual.advance(10_000)
    expect(offload.processes).toHaveLength(1)
    expect(listener.counters).toMatchObject({ open: 0, handshaking: 0, handshakeTimeouts: 1 })
  })

  test('backpressure works in both directions and no data is lost, even if the client leaves meanwhile', async () => {
    const { fillUp, join } = await start({ onOpen: ({ transport }) => transport.pause() })
    await fillUp()
    const { client, node } = await join()
    const [up, down] = [randomBytes(24 * 2 ** 20), randomBytes(24 * 2 ** 20)]
    const got: Buffer[] = []
    client.socket.on('data', (chunk) => got.push(chunk)).pause()
    client.socket.write(up)
    expect(node.transport.write(down)).toBe(false)
    const other = await join()
    other.client.socket.end('others go on')
    await until(() => other.client.closed)
    other.node.transport.resume()
    await until(() => other.node.closed === null)
    expect([other.node.text(), node.bytes]).toEqual(['others go on', 0])
    expect(Math.min(node.transport.writableBytes, client.socket.writableLength)).toBeGreaterThan(0)
    client.socket.resume()
    node.transport.resume()
    await until(() => expect([node.bytes, client.bytes]).toEqual([up.length, down.length]))
    expect([Buffer.concat(node.received).equals(up), Buffer.concat(got).equals(down)]).toEqual([true, true])
  })

  test('input after end still reaches a new onData handler', async () => {
    const { fillUp, join } = await start()
    await fillUp()
    const { client, node } = await join({ allowHalfOpen: true } as ConnectionOptions)
    const { onData } = node.transport
    node.transport.end()
    node.transport.onData = onData
    await until(() => client.ended)
    client.socket.end('goodbye')
    await until(() => node.closed === null)
    expect(node.text()).toBe('goodbye')
  })
})

describe('the processes', () => {
  test('a later burst goes to the least loaded process, and clients between bursts stay in the node', async () => {
    const { fillUp, join, pass, offload } = await start()
    const rush = async (count: number) => {
      await fillUp()
      const clients = []
      for (let i = 0; i < count; i++) clients.push((await join()).client)
      await pass(15)
      return clients
    }
    const first = await rush(3)
    const calm = await join()
    await pass(5)
    const later = [...(await rush(1)), ...(await rush(1))]
    expect(offload.processes).toHaveLength(2)
    process.kill(offload.processes[1]!.pid, 'SIGKILL')
    await until(() => later.every(({ closed }) => closed))
    expect([...first, calm.client].filter(({ closed }) => closed)).toEqual([])
  })

  test('a dead process disconnects its clients, and the node then serves all clients for a while', async () => {
    const { listener, fillUp, join, manual, offload, errors, context } = await start()
    await fillUp()
    const { client, node } = await join()
    dial(listener)
    await until(() => listener.counters.handshaking === 1)
    process.kill(offload.processes[0]!.pid, 'SIGKILL')
    await until(() => client.closed && node.closed !== undefined)
    expect([node.closed?.message, ...errors()]).toEqual(Array(2).fill('The process exited with SIGKILL'))
    expect([context.admission.open, listener.counters.handshaking]).toEqual([0, 0])
    await join()
    expect(offload.processes).toEqual([])
    manual.advance(30_000)
    await fillUp()
    await join()
    expect(offload.processes).toHaveLength(1)
  })

  test('the node waits for a slow handshake in a process', async () => {
    const { listener, seen, fillUp, pass, offload } = await start({ handshakeTimeoutMs: 30_000 })
    await fillUp()
    const { client, proceed } = await stalledHandshake(listener.port)
    await pass(55)
    proceed()
    await until(() => seen.length === 1 || client.closed)
    expect([seen[0]?.info.handshakeMs, offload.processes[0]!.connections]).toEqual([55_000, 1])
  })

  test('a stuck process is killed, and its waiting clients are closed', async () => {
    const { listener, fillUp, join, manual, offload, errors } = await start({ handshakeTimeoutMs: 15_000 })
    await fillUp()
    const { client } = await join()
    const pid = offload.processes[0]!.pid
    process.kill(pid, 'SIGSTOP')
    const waiting = Array.from({ length: 5 }, () => secure(listener))
    await until(() => listener.counters.handshaking === 5)
    manual.advance(20_000)
    // The sockets were sent, so their handshakes may only be slow.
    expect(listener.counters).toMatchObject({ handshakeTimeouts: 0, open: 6 })
    manual.advance(5_000)
    await until(() => !isRunning(pid) && [client, ...waiting].every(({ closed }) => closed))
    expect([errors(), listener.counters.open]).toEqual([['The TLS offload process does not respond to pings'], 0])
  })

  test('more clients than fit into the pipe of a paused process each get their own socket afterwards', async () => {
    const { listener, fillUp, join, offload, seen } = await start()
    await fillUp()
    await join()
    const { pid } = offload.processes[0]!
    process.kill(pid, 'SIGSTOP')
    const clients = Array.from({ length: 400 }, () => secure(listener))
    await until(() => listener.counters.handshaking === 400)
    process.kill(pid, 'SIGCONT')
    await until(() => seen.length === 401)
    for (const { transport, info } of seen) transport.write(Buffer.from(String(info.remotePort)))
    await until(() => clients.every(({ received, socket }) => received === String(socket.localPort)))
  })

  test('a process reports its memory, and exits a minute after its last client', async () => {
    const { fillUp, join, pass, manual, offload, errors, listener } = await start()
    await fillUp()
    const { client } = await join()
    const pid = offload.processes[0]!.pid
    await pass(100)
    expect(offload.residentBytes).toBeGreaterThan(10_000_000)
    client.socket.end()
    await until(() => listener.counters.open === 0)
    await pass(60)
    expect(offload.processes).toHaveLength(1)
    manual.advance(5_000)
    await until(() => !isRunning(pid))
    expect([offload.processes, errors()]).toEqual([[], []])
  })

  test('a stop waits for the last bytes of clients, not for handshakes', async () => {
    const { listener, fillUp, join, offload, errors } = await start()
    await fillUp()
    const { client, node } = await join()
    const silent = dial(listener)
    await until(() => listener.counters.handshaking === 1)
    node.transport.end(Buffer.alloc(2 ** 20))
    await offload.stop()
    await until(() => client.closed && silent.closed)
    expect([client.bytes, offload.processes, errors()]).toEqual([2 ** 20, [], []])
    expect(listener.counters).toMatchObject({ open: 0, handshaking: 0 })
  })

  test('a program that has changed since the start is not started', async () => {
    const program = join(temporaryDirectory(), 'main.js')
    const rig = await start({ program })
    writeFileSync(program, '')
    await rig.fillUp()
    await rig.join()
    expect([rig.offload.processes, rig.errors()]).toEqual([[], [`"${program}" has changed: restart the node`]])
  })
})
