import { readFileSync } from 'node:fs'
import { type ConnectionOptions, connect } from 'node:tls'
import { afterAll, expect, test } from 'vitest'
import type { Listener, ListenerContext, ListenerOptions } from '../../../../src/mqtt/listener/index.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { Authority, Client, dial, NO_TLS, open } from './harness.ts'

const authority = new Authority()
const expired = authority.issue('expired', '/CN=old-device', { days: -1 })
afterAll(() => authority.remove())

const tls = { ...NO_TLS, ...authority.issue('server', '/CN=broker'), ca: authority.ca.cert, requireClientCert: true }
const TLS = { type: 'tls', tls } as const
const WS = { type: 'ws', origins: ['https://app.example'] } as const
const PROXY_HEADER = 'PROXY TCP4 192.0.2.7 192.0.2.1 4321 1883\r\n'
const CONNECT = Buffer.from('100c00044d5154540402003c0000', 'hex')

type Act = (listener: Listener) => void
const send =
  (bytes: string | Buffer): Act =>
  (listener) =>
    dial(listener).socket.write(bytes)
const sendAndClose =
  (bytes: string | Buffer): Act =>
  (listener) =>
    dial(listener).socket.end(bytes)
const secure =
  (options: ConnectionOptions): Act =>
  ({ port }) =>
    new Client(connect({ host: '127.0.0.1', port, ca: readFileSync(authority.ca.cert), ...options }))
const upgrade = (path: string, ...headers: string[]) =>
  send([`GET ${path} HTTP/1.1`, 'Connection: Upgrade', 'Upgrade: websocket', ...headers, '', ''].join('\r\n'))

async function openLogged(options: Partial<ListenerOptions>, context: Partial<ListenerContext> = {}) {
  const logger = recordingLogger()
  return { ...(await open(options, { ...context, logger })), lines: logger.lines }
}

test.each<[string, Partial<ListenerOptions>, Act, RegExp]>([
  ['MQTT on a TLS port', TLS, send(CONNECT), /^TLS handshake failed: the client does not use TLS/],
  ['no client certificate', TLS, secure({}), /^TLS handshake failed: the client sent no certificate/],
  [
    'an expired client certificate',
    TLS,
    secure({ cert: readFileSync(expired.cert), key: readFileSync(expired.key) }),
    /CERT_HAS_EXPIRED.*subject "old-device", issuer "Test Authority"/,
  ],
  [
    'TLS 1.1',
    TLS,
    secure({ minVersion: 'TLSv1', maxVersion: 'TLSv1.1', ciphers: 'ALL:@SECLEVEL=0' }),
    /^TLS handshake failed: unsupported protocol/,
  ],
  [
    'a client that distrusts the server',
    TLS,
    secure({ ca: [], maxVersion: 'TLSv1.3' }),
    /may not trust the server certificate/,
  ],
  ['half a ClientHello', TLS, sendAndClose(Buffer.of(0x16, 3, 1)), /^Handshake aborted: .* during the TLS handshake/],
  [
    'MQTT on a WebSocket port',
    WS,
    send(CONNECT),
    /^WebSocket handshake failed: the client sent MQTT without WebSocket/,
  ],
  ['TLS on a WebSocket port', WS, secure({}), /the client sent TLS instead of HTTP$/],
  ['plain HTTP', WS, send('GET /mqtt HTTP/1.1\r\nHost: a\r\n\r\n'), /not a WebSocket upgrade$/],
  ['a wrong path', WS, upgrade('/ws?token=secret'), /URL path "\/ws", but the listener serves "\/mqtt"$/],
  ['a wrong origin', WS, upgrade('/mqtt', 'Origin: https://other.example'), /the origin "https:\/\/other.example"/],
  ['no subprotocol', WS, upgrade('/mqtt'), /did not offer the subprotocol/],
  ['no WebSocket key', WS, upgrade('/mqtt', 'Sec-WebSocket-Protocol: mqtt'), /Sec-WebSocket-Key/],
  ['a large header', WS, upgrade('/mqtt', `Cookie: ${'a'.repeat(66_000)}`), /larger than 65536 bytes$/],
  [
    'no PROXY header',
    { proxyProtocol: 'required' },
    send(CONNECT),
    /^PROXY protocol handshake failed: no PROXY signature$/,
  ],
  ['half a PROXY header', { proxyProtocol: 'required' }, sendAndClose('PROXY TCP4'), /during the PROXY handshake$/],
])('%s is logged with its cause', async (_name, options, act, expected) => {
  const { listener, lines } = await openLogged(options)
  act(listener)
  await until(() => lines.length > 0)
  expect(lines).toMatchObject([{ level: 'warn', fields: { listener: 'test', address: '127.0.0.1' } }])
  expect(`${lines[0]!.message}: ${lines[0]!.fields.reason}`).toMatch(expected)
})

test('a timeout names the stage, and the address from the PROXY header', async () => {
  const clock = new ManualClock()
  clock.nowMs = Date.now()
  const context = { clock, handshakeTimeoutMs: 500 }
  const { listener, lines } = await openLogged({ ...TLS, proxyProtocol: 'required' }, context)
  const timers = clock.pending
  send(PROXY_HEADER)(listener)
  // The accept starts the handshake's timer, and the TLS stage starts a second one once the header has been read.
  await until(() => clock.pending >= timers + 2)
  clock.advance(500)
  await until(() => lines.length > 0)
  expect(lines[0]!.fields).toEqual({
    listener: 'test',
    address: '192.0.2.7',
    reason: 'the TLS handshake was not complete after 500 ms',
  })
})

test.each([true, false])('a refusal names the limit (bare handles: %s)', async (bareHandles) => {
  for (const [options, context, key] of [
    [{ connectionsMax: 1 }, {}, 'mqtt.listeners.test.connectionsMax'],
    [{}, { admission: { open: 0, reserved: 0, connectionsMax: 1 } }, 'mqtt.limits.connectionsMax'],
    [{}, { connectionRatePerSecond: 1 }, 'mqtt.limits.connectionRatePerSecond'],
  ] as const) {
    const { listener, lines } = await openLogged(options, { ...context, bareHandles })
    for (let i = 0; i < 3; i++) dial(listener)
    await until(() => lines.length > 0)
    expect(lines[0]).toMatchObject({
      level: 'warn',
      fields: { listener: 'test', address: '127.0.0.1', reason: expect.stringContaining(key) },
    })
  }
})

test.each<[Partial<ListenerOptions>, string]>([
  [TLS, ''],
  [WS, ''],
  [{ type: 'wss', tls }, ''],
  [{ proxyProtocol: 'required' }, ''],
  [{ ...TLS, proxyProtocol: 'required' }, PROXY_HEADER],
  [{ ...WS, proxyProtocol: 'required' }, PROXY_HEADER],
])('a TCP health check is not logged, whether it ends with FIN or RST (%#)', async (options, header) => {
  const { listener, lines } = await openLogged(options)
  dial(listener).socket.end(header)
  const { socket } = dial(listener)
  await new Promise((resolve) => socket.write(header, resolve))
  await until(() => listener.counters.accepted === 2)
  socket.resetAndDestroy()
  await until(() => listener.counters.open === 0 && listener.counters.handshaking === 0)
  expect(lines).toEqual([])
})
