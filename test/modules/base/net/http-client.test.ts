import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type RequestListener } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import { type AddressInfo, connect, type Server, type Socket } from 'node:net'
import tls from 'node:tls'
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { HttpClient, type HttpClientOptions } from '../../../../src/base/net/http-client.ts'
import { proxyFor, type Variables } from '../../../../src/base/net/http-proxy.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { flood, withServer } from '../../../faults/fuzz/mock-server.ts'
import { callAt, tunnelAt } from '../../../faults/fuzz/targets/http-replies.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const authority = new Authority()
afterAll(() => authority.remove())

const basic = (text: string) => `Basic ${Buffer.from(text).toString('base64')}`

async function listen(server: Server): Promise<number> {
  const sockets: Socket[] = []
  server.on('connection', (socket) => sockets.push(socket.on('error', () => {})))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return (server.address() as AddressInfo).port
}

/** A server that records its requests. It also plays a forwarding proxy, and never contacts the host that a request names. */
async function serve(respond: RequestListener = (_request, response) => response.end('ok')) {
  const requests: IncomingMessage[] = []
  const server = createServer((request, response) => {
    requests.push(request.resume())
    respond(request, response)
  })
  return { server, requests, host: `127.0.0.1:${await listen(server)}` }
}

function clientOf(url: string, variables: Variables = {}, more: Partial<HttpClientOptions> = {}): HttpClient {
  const environment = { userAgent: 'flockmq/1.2.3', variables }
  const client = new HttpClient({
    clock: systemClock,
    url,
    environment,
    deadlineMs: 20_000,
    connectionsMax: 1,
    responseBytesMax: 100,
    ...more,
  })
  onTestFinished(() => client.close())
  return client
}

test('a request has a User-Agent, and the credentials of the URL as Basic authentication', async () => {
  const { host, requests } = await serve()
  await clientOf(`http://me:p%40ss%@${host}/a?b=c`).call(null)
  await clientOf(`http://me:pass@${host}`, {}, { headers: ['Authorization: Bearer t', 'User-Agent: mine'] }).call('{}')
  expect(requests).toMatchObject([
    {
      method: 'GET',
      url: '/a?b=c',
      headers: { host, 'user-agent': 'flockmq/1.2.3', authorization: basic('me:p@ss%') },
    },
    { method: 'POST', headers: { 'user-agent': 'mine', authorization: 'Bearer t' } },
  ])
})

test('errors name the host and no secret', async () => {
  const { host } = await serve((request) => request.socket.destroy())
  await expect(clientOf(`http://me:hunter2@${host}/hunter2?t=hunter2`).call(null)).rejects.toMatchObject({
    message: `Cannot call ${host}: ECONNRESET`,
  })
  expect(() => clientOf('http://me:hunter2/@host')).toThrow(
    expect.objectContaining({ code: 'CONFIG_INVALID', message: expect.not.stringContaining('hunter2') }),
  )
})

test('closing fails a call in flight, and does not send it again', async () => {
  const { host, requests } = await serve((_request, response) => requests.length === 1 && response.end())
  const client = clientOf(`http://${host}`)
  await client.call(null)
  const calls = Promise.allSettled([client.call(null), client.call(null)])
  await until(() => expect(requests).toHaveLength(2))
  client.close()
  expect(await calls).toMatchObject(Array(2).fill({ reason: { message: expect.stringContaining('stopping') } }))
})

test.each<[number, Record<string, string>, string, number]>([
  [204, { 'retry-after': '5' }, 'ok', 0],
  [302, { location: '/other' }, 'retry', 0],
  [404, {}, 'rejected', 0],
  [404, { 'retry-after': '7' }, 'rejected', 7_000],
  [429, { 'retry-after': '7' }, 'retry', 7_000],
  [429, { 'retry-after': '86400' }, 'retry', 300_000],
  [429, { 'retry-after': '-1' }, 'retry', 0],
  [429, { 'retry-after': 'soon' }, 'retry', 0],
  [503, { 'retry-after': 'Mon, 01 Jan 2001 00:00:42 GMT', date: 'Mon, 01 Jan 2001 00:00:00 GMT' }, 'retry', 42_000],
  [503, { 'retry-after': 'Mon, 01 Jan 2001 00:00:42 GMT' }, 'retry', 0],
])('status %i with %j is %s after %i ms', async (status, headers, outcome, retryAfterMs) => {
  const { host, requests } = await serve((_request, response) =>
    response.writeHead(status, headers).end('x'.repeat(200)),
  )
  expect(await clientOf(`http://${host}`).call('{}')).toMatchObject({ status, outcome, retryAfterMs })
  expect(requests).toHaveLength(1)
})

describe('proxy variables', () => {
  const BOTH = { HTTP_PROXY: 'http://plain.test:3128', HTTPS_PROXY: 'secure.test:3128' }
  test.each<[string, Variables, string | null]>([
    ['http://a.test', BOTH, 'plain.test'],
    ['https://a.test', BOTH, 'secure.test'],
    ['https://a.test', { HTTP_PROXY: BOTH.HTTP_PROXY }, null],
    ['http://a.test', { ...BOTH, http_proxy: 'http://lower.test' }, 'lower.test'],
    ['http://a.test', { HTTP_PROXY: '' }, null],
    ['http://localhost:8086', BOTH, null],
    ['http://127.0.0.2', BOTH, null],
    ['https://[::1]', BOTH, null],
    ['http://a.test', { ...BOTH, NO_PROXY: '*' }, null],
    ['http://b.a.test', { ...BOTH, no_proxy: 'x.test, A.test' }, null],
    ['http://a.test', { ...BOTH, NO_PROXY: '.a.test' }, null],
    ['http://b.a.test', { ...BOTH, NO_PROXY: '*.a.test' }, null],
    ['http://ba.test', { ...BOTH, NO_PROXY: 'a.test,' }, 'plain.test'],
    ['https://a.test', { ...BOTH, NO_PROXY: 'a.test:443' }, null],
    ['http://a.test', { ...BOTH, NO_PROXY: 'a.test:443' }, 'plain.test'],
    ['http://192.0.2.7', { ...BOTH, NO_PROXY: '192.0.2.0/24' }, null],
    ['http://192.0.2.7', { ...BOTH, NO_PROXY: '2.7,192.0.2.70,192.0.2.0/99,::/0' }, 'plain.test'],
    ['http://[2001:db8::1]', { ...BOTH, NO_PROXY: '2001:db8::1' }, null],
  ])('%s with %j goes through %s', (url, variables, proxy) => {
    expect(proxyFor(new URL(url), variables)?.hostname ?? null).toBe(proxy)
  })

  test('an invalid proxy variable is reported without its value', () => {
    expect(() => proxyFor(new URL('https://a.test'), { https_proxy: 'socks5://me:hunter2@proxy.test' })).toThrow(
      /^The environment variable https_proxy is not an http or https URL: correct it, or add a.test to NO_PROXY$/,
    )
  })

  test('plain HTTP is forwarded with both sets of credentials', async () => {
    const { host, requests } = await serve()
    const client = clientOf('http://me:pass@hooks.test:8080/a?b=c', { HTTP_PROXY: `http://you:word@${host}` })
    expect(await client.call('{}')).toMatchObject({ outcome: 'ok', body: 'ok' })
    const headers = {
      host: 'hooks.test:8080',
      authorization: basic('me:pass'),
      'proxy-authorization': basic('you:word'),
    }
    expect(requests).toMatchObject([{ url: 'http://hooks.test:8080/a?b=c', headers }])
  })

  test("HTTPS is tunneled, the server's certificate is verified, and the tunnel is reused", async () => {
    const { cert, key } = authority.issue('server', '/CN=server')
    const port = await listen(
      createHttpsServer({ cert: readFileSync(cert), key: readFileSync(key) }, (_request, response) =>
        response.end('ok'),
      ),
    )
    const { server, host, requests } = await serve()
    server.on('connect', (request, socket) => {
      requests.push(request)
      socket.write('HTTP/1.1 200 OK\r\n\r\n')
      socket.pipe(connect(port, '127.0.0.1').on('error', () => {})).pipe(socket)
    })
    const call = clientOf('https://me:pass@hooks.test/a', { HTTPS_PROXY: `http://you:w%40rd%@${host}` }).call('{}')
    await expect(call).rejects.toThrow(
      `Cannot call hooks.test through the proxy ${host}: UNABLE_TO_VERIFY_LEAF_SIGNATURE`,
    )
    expect(requests).toMatchObject([{ url: 'hooks.test:443', headers: { 'proxy-authorization': basic('you:w@rd%') } }])
    expect(requests[0]!.headers).not.toHaveProperty('authorization')

    // Stands in for NODE_EXTRA_CA_CERTS, which is read only when a process starts.
    const trusting = tls.createSecureContext({ ca: readFileSync(authority.ca.cert) })
    const spy = vi.spyOn(tls, 'createSecureContext').mockReturnValue(trusting)
    onTestFinished(() => spy.mockRestore())
    const client = clientOf('https://hooks.test/a', { HTTPS_PROXY: host })
    const answers = [...(await Promise.all([client.call('{}'), client.call('{}')])), await client.call('{}')]
    expect(answers.map(({ body }) => body)).toEqual(['ok', 'ok', 'ok'])
    expect(requests).toHaveLength(2)
    await expect(clientOf('https://other.test', { HTTPS_PROXY: host }).call('{}')).rejects.toThrow(
      'ERR_TLS_CERT_ALTNAME_INVALID',
    )
  })

  test('an HTTPS proxy is sent its own name', async () => {
    const names: string[] = []
    const proxy = tls.createServer({
      SNICallback: (name, done) => {
        names.push(name)
        done(new Error('unknown name'))
      },
    })
    const client = clientOf('https://hooks.test', { HTTPS_PROXY: `https://localhost:${await listen(proxy)}` })
    await expect(client.call('{}')).rejects.toThrow('through the proxy localhost')
    expect(names).toEqual(['localhost'])
  })

  test("a silent proxy does not keep the connection, and a proxy's 403 is not the server's", async () => {
    const clock = new ManualClock()
    const { server, host } = await serve()
    const client = clientOf('https://hooks.test', { HTTPS_PROXY: host }, { clock })
    const unanswered = client.call('{}')
    const [, silent] = await once(server, 'connect')
    clock.advance(20_000)
    await expect(unanswered).rejects.toMatchObject({ code: 'TIMEOUT' })
    await once(silent.resume(), 'end')
    server.on('connect', (_request, socket) => socket.end('HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n'))
    for (let i = 0; i < 2; i++) await expect(client.call('{}')).rejects.toThrow('the proxy refused with status 403')
  })

  test.each(['403 Forbidden', '200 OK'])('a tunnel that is silent after %s is closed', async (status) => {
    const clock = new ManualClock()
    const { server, host } = await serve()
    const failed = clientOf('https://hooks.test', { HTTPS_PROXY: host }, { clock }).call('{}').catch(String)
    const [, socket] = await once(server, 'connect')
    const ended = once(socket.resume(), 'end')
    socket.write(`HTTP/1.1 ${status}\r\n\r\n`)
    if (status === '200 OK') await once(socket, 'data').then(() => clock.advance(20_000))
    expect(await failed).toMatch(status === '200 OK' ? 'no response within' : 'refused with status 403')
    await ended
  })

  test('a call that first waited for a connection closes its pending tunnel at its own deadline', async () => {
    const clock = new ManualClock()
    const { server, host } = await serve()
    const client = clientOf('https://hooks.test', { HTTPS_PROXY: host }, { clock })
    const calls = [client.call('{}').catch(String)]
    await once(server, 'connect')
    clock.advance(1)
    calls.push(client.call('{}').catch(String))
    clock.advance(19_999)
    const [, second] = await once(server, 'connect')
    clock.advance(1)
    await once(second.resume(), 'end')
    for (const error of await Promise.all(calls)) expect(error).toContain('no response within')
  })

  test('no tunnel is opened for a call that ended while it waited for a connection', async () => {
    const { server, host } = await serve()
    const client = clientOf('https://hooks.test', { HTTPS_PROXY: host })
    const calls = Promise.allSettled([client.call('{}'), client.call('{}')])
    const [, silent] = await once(server, 'connect')
    const targets: string[] = []
    server.on('connect', (request, socket) => {
      targets.push(request.url!)
      socket.end('HTTP/1.1 403 Forbidden\r\n\r\n')
    })
    client.close()
    await Promise.all([calls, once(silent.resume(), 'end')])
    await expect(clientOf('https://later.test', { HTTPS_PROXY: host }).call('{}')).rejects.toThrow('status 403')
    expect(targets).toEqual(['later.test:443'])
  })
})

test.each([
  ['headers', callAt, 'HTTP/1.1 200 OK\r\nA: ', 'HPE_HEADER_OVERFLOW'],
  ['a body', callAt, 'HTTP/1.1 200 OK\r\n\r\n', 'longer than 65536 bytes'],
  ['another protocol', callAt, 'HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n', 'status 101'],
  ["a proxy's headers", tunnelAt, 'HTTP/1.1 200 OK\r\nA: ', 'Header overflow'],
])('an endless response fails long before its deadline: %s', async (_what, call, start, cause) => {
  const respond = (socket: Socket): void => {
    socket.once('data', () => socket.write(start, () => flood(socket, Buffer.alloc(4096, 'x'))))
  }
  await expect(withServer<unknown>(respond, call)).rejects.toThrow(cause)
})
