import { X509Certificate } from 'node:crypto'
import { copyFileSync, readFileSync, renameSync, utimesSync, writeFileSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { join } from 'node:path'
import { Duplex, PassThrough } from 'node:stream'
import { type ConnectionOptions, connect, Server, type TLSSocket } from 'node:tls'
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../../../src/base/time/clock.ts'
import type { TlsOptions } from '../../../../src/mqtt/listener/index.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { CURVES, groupsServed } from '../../../support/tls-groups.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { Authority, Client, dial, listenerContext, NO_TLS, open, temporaryDirectory } from './harness.ts'
import { visit } from './tls-clients.ts'

const authority = new Authority()
const otherAuthority = new Authority('Somebody Else')
const server = authority.issue('server', '/CN=broker')
const device = authority.issue('device', '/C=DE/O=acme/OU=plant/CN=device-1')
const foreign = otherAuthority.issue('foreign', '/CN=foreign')
afterAll(() => {
  authority.remove()
  otherAuthority.remove()
})

const SERVER: TlsOptions = { ...NO_TLS, ...server }
const MUTUAL: TlsOptions = { ...SERVER, ca: authority.ca.cert, requireClientCert: true }
const pem = (paths: { cert: string; key: string }) => ({
  cert: readFileSync(paths.cert),
  key: readFileSync(paths.key),
})

class TlsClient extends Client {
  declare readonly socket: TLSSocket
  secure = false

  constructor(port: number, options: ConnectionOptions = {}) {
    super(
      connect({ host: '127.0.0.1', port, ca: readFileSync(authority.ca.cert), ALPNProtocols: ['mqtt'], ...options }),
    )
    this.socket.on('secureConnect', () => {
      this.secure = true
    })
  }
}

describe('tls', () => {
  test('onDrain follows a small write too, because TLS completes none synchronously', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER })
    new TlsClient(listener.port).socket.write('hello')
    await until(() => seen.length === 1)
    seen[0]!.transport.write(Buffer.alloc(100))
    await until(() => seen[0]!.drained > 0)
    expect(seen[0]!.transport.writableBytes).toBe(0)
  })

  test('bytes pass both ways; ALPN is mqtt', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER })
    const client = new TlsClient(listener.port)
    client.socket.write('hello')
    await until(() => seen[0]?.text() === 'hello')
    expect(client.socket.alpnProtocol).toBe('mqtt')
    expect(seen[0]!.info).toMatchObject({
      type: 'tls',
      secure: true,
      certificate: null,
      remoteAddress: '127.0.0.1',
      remotePort: client.socket.localPort,
    })
    seen[0]!.transport.write(Buffer.from('world'))
    await until(() => seen[0]!.transport.writableBytes === 0)
    seen[0]!.transport.end(Buffer.from('!'))
    await until(() => client.closed && seen[0]!.closed === null)
    expect(client.received).toBe('world!')
    expect(listener.counters).toMatchObject({ open: 0, handshaking: 0, tlsFailed: 0 })
  })

  test('key exchange uses elliptic curves, never the much slower finite-field groups', async () => {
    const { listener } = await open({ type: 'tls', tls: SERVER })
    expect(await groupsServed(listener.port)).toEqual(CURVES)
    await listener.reloadCertificates()
    expect(await groupsServed(listener.port)).toEqual(CURVES)
  })

  test('a client without ALPN is accepted, but TLS 1.1 and plain MQTT are refused', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER })
    new TlsClient(listener.port, { ALPNProtocols: [] })
    await until(() => seen.length === 1)
    const old = new TlsClient(listener.port, { minVersion: 'TLSv1', maxVersion: 'TLSv1.1', ciphers: 'ALL:@SECLEVEL=0' })
    await until(() => old.closed)
    const plain = dial(listener)
    plain.socket.write(Buffer.from('100c00044d5154540402003c0000', 'hex'))
    await until(() => plain.closed)
    await until(() => listener.counters.tlsFailed === 2)
    expect(seen.length).toBe(1)
    expect(listener.counters).toMatchObject({ open: 1, handshaking: 0 })
  })

  test.each([
    ['tls', ['other', 'mqtt'], 'mqtt'],
    ['tls', ['x-amzn-mqtt-ca'], 'x-amzn-mqtt-ca'],
    ['wss', ['h2', 'other', 'http/1.1'], 'http/1.1'],
    ['wss', ['mqtt'], 'mqtt'],
    ['https', ['h2', 'x-amzn-http-ca'], 'x-amzn-http-ca'],
    ['https', ['h2'], null],
  ] as const)('a %s listener answers the ALPN names %j with %s', async (type, offered, selected) => {
    const { listener } = await open({ type, tls: SERVER })
    const client = new TlsClient(listener.port, { ALPNProtocols: [...offered] })
    await until(() => client.secure || client.closed)
    expect(client.socket.alpnProtocol).toBe(selected)
  })

  test.each<[Partial<TlsOptions>, ConnectionOptions, string | null]>([
    [{ maxVersion: 'TLSv1.2' }, {}, 'TLSv1.2'],
    [{ minVersion: 'TLSv1.3' }, { maxVersion: 'TLSv1.2' }, null],
    [
      { minVersion: 'TLSv1', ciphers: 'HIGH:@SECLEVEL=0' },
      { minVersion: 'TLSv1', maxVersion: 'TLSv1', ciphers: 'ALL:@SECLEVEL=0' },
      'TLSv1',
    ],
    [{ ciphers: 'AES256' }, { maxVersion: 'TLSv1.2', ciphers: 'AES128' }, null],
    [{ ciphers: 'AES256' }, {}, 'TLSv1.3'],
    [{ ciphers: 'TLS_AES_128_GCM_SHA256' }, { ciphers: 'TLS_AES_256_GCM_SHA384' }, null],
    [{ ciphers: 'ALL:eNULL:@SECLEVEL=0' }, { maxVersion: 'TLSv1.2', ciphers: 'aNULL:eNULL:@SECLEVEL=0' }, null],
  ])('with %j, a client with %j gets %s, also after a reload', async (settings, client, protocol) => {
    const { listener } = await open({ type: 'tls', tls: { ...SERVER, ...settings } }, {}, ({ transport }) =>
      transport.write(Buffer.of(1)),
    )
    expect((await visit(listener.port, client)).protocol).toBe(protocol)
    await listener.reloadCertificates()
    expect((await visit(listener.port, client)).protocol).toBe(protocol)
  })

  test.each<[number | null, ConnectionOptions, number]>([
    [null, {}, 16_384],
    [null, { maxVersion: 'TLSv1.2' }, 1920],
    [null, { sigalgs: 'ECDSA+SHA256:ed25519' }, 1920],
    [1024, {}, 1024],
  ])('with recordBytesMax: %s, a client with %j gets records of %i bytes', async (recordBytesMax, options, bytes) => {
    const { listener, seen } = await open({ type: 'tls', tls: { ...SERVER, recordBytesMax } })
    // A TLS socket may join several records into one chunk, so this reads their headers on the wire.
    const tcp = connectTcp({ host: '127.0.0.1', port: listener.port })
    onTestFinished(() => void tcp.destroy())
    const chunks: Buffer[] = []
    const socket = Duplex.from({ readable: tcp.pipe(new PassThrough()), writable: tcp })
    tcp.on('data', (chunk) => chunks.push(chunk))
    const client = new TlsClient(listener.port, { ...options, socket })
    await until(() => seen.length === 1)
    // The records of the handshake have no limit.
    const handshakeBytes = Buffer.concat(chunks).length
    seen[0]!.transport.write(Buffer.alloc(20_000))
    await until(() => client.bytes === 20_000)
    const wire = Buffer.concat(chunks)
    const sizes: number[] = []
    for (let at = 0; at < wire.length; at += 5 + wire.readUInt16BE(at + 3)) {
      if (at >= handshakeBytes) sizes.push(wire.readUInt16BE(at + 3))
    }
    // AES-GCM adds a tag of 16 bytes. TLS 1.3 also adds the content type, and TLS 1.2 a nonce of 8 bytes.
    expect(Math.max(...sizes) - (client.socket.getProtocol() === 'TLSv1.3' ? 17 : 24)).toBe(bytes)
  })

  test('a large write is drained in order; pause and resume hold', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER }, {}, ({ transport }) => transport.pause())
    const client = new TlsClient(listener.port)
    client.socket.write('wait')
    await until(() => seen.length === 1)
    const { transport } = seen[0]!
    client.socket.pause()
    let sent = 0
    do sent += 256 * 1024
    while (transport.write(Buffer.alloc(256 * 1024)))
    expect(transport.writableBytes).toBeGreaterThan(0)
    expect(seen[0]!.bytes).toBe(0)
    client.socket.resume()
    await until(() => client.bytes === sent && seen[0]!.drained > 0)
    transport.resume()
    await until(() => seen[0]!.text() === 'wait')
  })

  test('a client certificate is required, verified and described', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: { ...MUTUAL, tenantFromCert: 'o' } })
    new TlsClient(listener.port, pem(device))
    await until(() => seen.length === 1)
    expect(seen[0]!.info.certificate).toEqual({
      commonName: 'device-1',
      subject: { C: 'DE', O: 'acme', OU: 'plant', CN: 'device-1' },
      serial: '03',
      expiresAtMs: expect.any(Number),
      altNames: 'DNS:localhost\nDNS:hooks.test\nIP Address:127.0.0.1',
      key: expect.any(String),
      issuer: { name: 'CN=Test Authority', key: expect.any(String), anchor: expect.any(String) },
      fingerprint: expect.stringMatching(/^([0-9A-F]{2}:){31}[0-9A-F]{2}$/),
    })
    expect(seen[0]!.info.certificateTenant).toBe('acme')
    const none = new TlsClient(listener.port)
    await until(() => none.closed)
    const wrong = new TlsClient(listener.port, pem(foreign))
    await until(() => wrong.closed)
    await until(() => listener.counters.tlsFailed === 2)
    expect(seen.length).toBe(1)
  })

  test('an unverified certificate counts as absent if none is required', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: { ...MUTUAL, requireClientCert: false } })
    new TlsClient(listener.port, pem(foreign))
    await until(() => seen.length === 1)
    expect(seen[0]!.info.certificate).toBe(null)
    new TlsClient(listener.port, pem(device))
    await until(() => seen.length === 2)
    expect(seen[1]!.info.certificate?.commonName).toBe('device-1')
  })

  test('sessions are resumed, the certificate with them', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: MUTUAL })
    const first = new TlsClient(listener.port, pem(device))
    let session: Buffer | null = null
    first.socket.on('session', (ticket: Buffer) => {
      session = ticket
    })
    await until(() => seen.length === 1 && session !== null)
    const second = new TlsClient(listener.port, { ...pem(device), session: session! })
    await until(() => seen.length === 2)
    expect(second.socket.isSessionReused()).toBe(true)
    expect(seen[1]!.info.certificate?.commonName).toBe('device-1')
  })

  test('a TLS session cannot be resumed after its client certificate has expired', async () => {
    let laterMs = 0
    const clock: Clock = { ...systemClock, now: () => systemClock.now() + laterMs }
    const { listener, seen } = await open({ type: 'tls', tls: MUTUAL }, { clock })
    const first = new TlsClient(listener.port, pem(device))
    let session: Buffer | null = null
    first.socket.on('session', (ticket: Buffer) => {
      session = ticket
    })
    await until(() => seen.length === 1 && session !== null)
    laterMs = Date.parse(new X509Certificate(pem(device).cert).validTo) - systemClock.now() + 1_000
    const second = new TlsClient(listener.port, { ...pem(device), session: session! })
    await until(() => second.closed)
    expect([listener.counters.tlsFailed, seen.length]).toEqual([1, 1])
  })

  test('a subject field that occurs more than once is ignored as ambiguous', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: { ...MUTUAL, tenantFromCert: 'o' } })
    new TlsClient(listener.port, pem(authority.issue('two', '/O=acme/O=umbrella/CN=device-1')))
    await until(() => seen.length === 1)
    expect(seen[0]!.info).toMatchObject({ certificate: { subject: { CN: 'device-1' } }, certificateTenant: '' })
  })

  test('a silent client is closed in time; bounded handshakes wait their turn', async () => {
    const clock = new ManualClock()
    const { listener, seen, context } = await open({ type: 'tls', tls: SERVER }, { clock, handshakesMax: 1 })
    const silent = dial(listener)
    await until(() => listener.counters.handshaking === 1)
    const client = new TlsClient(listener.port)
    await until(() => listener.counters.handshaking === 2)
    // A client on a listener without silent clients gets through meanwhile.
    const free = await open({ type: 'tls', tls: SERVER })
    new TlsClient(free.listener.port)
    await until(() => free.seen.length === 1)
    expect(seen.length).toBe(0)
    silent.socket.destroy()
    await until(() => client.secure && seen.length === 1)
    expect(listener.counters).toMatchObject({ handshakeAborted: 1, handshakeTimeouts: 0 })
    const second = dial(listener)
    await until(() => listener.counters.handshaking === 1)
    clock.advance(context.handshakeTimeoutMs)
    await until(() => second.closed)
    expect(listener.counters).toMatchObject({ handshakeTimeouts: 1, handshaking: 0, open: 1 })
  })

  test('silent clients do not block others', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER }, { handshakesMax: 2 })
    const silent = [dial(listener), dial(listener)]
    await until(() => listener.counters.handshaking === 2)
    const client = new TlsClient(listener.port)
    await until(() => client.secure && seen.length === 1)
    expect(silent.map(({ closed }) => closed)).toEqual([false, false])
    expect(listener.counters).toMatchObject({ handshaking: 2, handshakeTimeouts: 0 })
  })

  test('many at once all get through', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER }, { handshakesMax: 3 })
    const clients = Array.from({ length: 40 }, () => new TlsClient(listener.port))
    await until(() => seen.length === 40 && clients.every((client) => client.secure))
    expect(listener.counters.handshaking).toBe(0)
  })

  test.each([
    [7, 1],
    [16, 3],
    [100, 6],
  ])('simultaneous ClientHellos are spread over turns: after a turn of %i ms, %i start', async (turnMs, most) => {
    const clock = new ManualClock()
    const given = vi.spyOn(Server.prototype, 'emit')
    onTestFinished(() => given.mockRestore())
    const begun = () => given.mock.calls.filter(([event]) => String(event) === 'connection').length
    // Each handshake takes 2 ms.
    const scheduler = realScheduler({ monotonic: () => clock.nowMs + 2 * begun() })
    const { listener } = await open({ type: 'tls', tls: SERVER }, { clock, scheduler })
    const silent = Array.from({ length: 12 }, () => dial(listener))
    await until(() => listener.counters.handshaking === 12)
    expect(begun()).toBe(0)
    for (const { socket } of silent) socket.write(Buffer.of(0x16))
    const byTurn: number[] = []
    for (let before = 0; before < 12; before = begun()) {
      clock.nowMs += turnMs
      await new Promise(setImmediate)
      byTurn.push(begun() - before)
    }
    // This test's turn ends before the listener's, so the first count may include two of the listener's turns.
    expect(Math.max(...byTurn.filter((count) => count > 0).slice(1))).toBe(most)
  })

  test('a client that leaves before or just after its ClientHello leaks nothing', async () => {
    const { listener } = await open({ type: 'tls', tls: SERVER }, { clock: new ManualClock() })
    dial(listener).socket.end()
    dial(listener).socket.end(Buffer.of(0x16))
    await until(() => listener.counters.handshakeAborted === 2)
    expect(listener.counters).toMatchObject({ handshaking: 0, open: 0 })
  })

  test('PROXY header before the handshake, in the same segment as its first bytes', async () => {
    const { listener, seen } = await open({ type: 'tls', tls: SERVER, proxyProtocol: 'required' })
    const below = dial(listener)
    below.socket.cork()
    below.socket.write('PROXY TCP4 9.8.7.6 5.5.5.5 4321 8883\r\n')
    below.socket.removeAllListeners('data')
    const client = new Client(connect({ socket: below.socket, ca: readFileSync(authority.ca.cert) }))
    client.socket.write('hello')
    setImmediate(() => below.socket.uncork())
    await until(() => seen[0]?.text() === 'hello')
    expect(seen[0]!.info).toMatchObject({ remoteAddress: '9.8.7.6', remotePort: 4321, secure: true })
  })
})

/** Replaces a file atomically, so that a concurrent check never sees half of it. */
function replaceFile(path: string, by: string): void {
  copyFileSync(by, `${path}.new`)
  renameSync(`${path}.new`, path)
}

describe('certificates', () => {
  test('changed files are used for new connections; unusable ones are not, and the old ones stay', async () => {
    const directory = temporaryDirectory()
    const files = { cert: join(directory, 'cert.pem'), key: join(directory, 'key.pem') }
    copyFileSync(server.cert, files.cert)
    copyFileSync(server.key, files.key)
    const warnings: string[] = []
    const logger = { ...listenerContext().logger, warn: (fields: object) => warnings.push(JSON.stringify(fields)) }
    let checks = 0
    const clock: Clock = {
      ...systemClock,
      after: (delayMs, callback) => {
        if (delayMs === 5) checks++
        return systemClock.after(delayMs, callback)
      },
    }
    const { listener, seen } = await open(
      { type: 'tls', tls: { ...NO_TLS, ...files } },
      { certificateCheckMs: 5, logger, clock },
    )
    const first = new TlsClient(listener.port)
    await until(() => first.secure && seen.length === 1)
    expect(first.socket.getPeerCertificate().subject.CN).toBe('broker')

    replaceFile(files.cert, device.cert)
    await until(() => listener.counters.certificateReloadsFailed === 1)
    await until(() => warnings.length === 1)
    expect(warnings[0]).toContain('is not the key of the certificate')
    const checked = checks
    await until(() => checks > checked + 3)
    expect(listener.counters.certificateReloadsFailed).toBe(1)
    const expires = ({ cert }: { cert: string }) => Date.parse(new X509Certificate(readFileSync(cert)).validTo)
    expect(listener.counters.certificateExpiresAtMs).toBe(expires(server))
    const second = new TlsClient(listener.port)
    await until(() => second.secure)
    expect(second.socket.getPeerCertificate().subject.CN).toBe('broker')

    replaceFile(files.key, device.key)
    await until(() => listener.counters.certificateReloads === 1)
    const third = new TlsClient(listener.port)
    await until(() => third.secure && seen.length === 3)
    expect(third.socket.getPeerCertificate().subject.CN).toBe('device-1')
    first.socket.write('still here')
    await until(() => seen[0]!.text() === 'still here')
    expect(listener.counters.certificateReloadsFailed).toBe(1)
  })

  test('an expired certificate is logged at start and at reload', async () => {
    const warnings: string[] = []
    const logger = { ...listenerContext().logger, warn: (_: object, message: string) => warnings.push(message) }
    const clock: Clock = { ...systemClock, now: () => systemClock.now() + 3 * 86_400_000 }
    const { listener } = await open({ type: 'tls', tls: { ...NO_TLS, ...server } }, { logger, clock })
    expect(warnings).toEqual(['The certificate has expired, so clients will reject it: replace its files'])
    await listener.reloadCertificates()
    expect(warnings).toHaveLength(2)
  })

  test('reload on demand, without a change of time or size', async () => {
    const directory = temporaryDirectory()
    const files = { cert: join(directory, 'cert.pem'), key: join(directory, 'key.pem') }
    copyFileSync(server.cert, files.cert)
    copyFileSync(server.key, files.key)
    const { listener } = await open({ type: 'tls', tls: { ...NO_TLS, ...files } })
    utimesSync(files.cert, 1, 1)
    await listener.reloadCertificates()
    expect(listener.counters.certificateReloads).toBe(1)
    writeFileSync(files.key, 'nonsense')
    await expect(listener.reloadCertificates()).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  })

  test.each([
    ['no cert', { ...SERVER, cert: null }, 'tls.cert: is required'],
    ['missing file', { ...SERVER, key: '/nowhere/key.pem' }, 'tls.key: cannot read "/nowhere/key.pem": ENOENT'],
    ['not a certificate', { ...SERVER, cert: import.meta.filename }, 'holds no PEM certificate'],
    ['not a key', { ...SERVER, key: import.meta.filename }, 'holds no PEM private key'],
    ['not an authority', { ...SERVER, ca: import.meta.filename }, 'holds no PEM certificate'],
    ["another one's key", { ...SERVER, key: device.key }, 'is not the key of the certificate in'],
  ])('%s is refused in one sentence', async (_what, tls, message) => {
    const failure = await open({ type: 'tls', tls }).catch((error) => error)
    expect(failure).toMatchObject({ code: 'CONFIG_INVALID' })
    expect(failure.message).toContain(message)
    expect(failure.message).toMatch(/^mqtt\.listeners\.test\.tls\./)
    expect(failure.message).not.toContain('\n')
  })
})
