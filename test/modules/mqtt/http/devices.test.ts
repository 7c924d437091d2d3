/** The listeners for HTTP and the limit `networks`, on one node with stored users. `origins` covers the publish stage. */

import { execFile } from 'node:child_process'
import { createHash, createHmac } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { Agent, type IncomingMessage, request } from 'node:http'
import { connect, type NetConnectOpts } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { connectAsync, type IPublishPacket, MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { saltedDigestHash } from '../../../../src/auth/password-formats.ts'
import { restore } from '../../../../src/features/backup/cli/restore.ts'
import { type Broker, type BrokerEvent, startBroker } from '../../../../src/index.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { ALLOW_ALL } from '../../../support/roles.ts'
import { until } from '../../../support/wait.ts'
import { bytesOf, recordsOf } from '../../features/backup/sample.ts'
import { Authority } from '../listener/harness.ts'

const JWT_SECRET = 'a secret of at least thirty-two bytes'
const authority = new Authority()
const socketPath = join(authority.directory, 'mqtt.sock')
const events: BrokerEvent[] = []
let broker: Broker
/** A cheap hash of the password `secret`. */
const hexDigest = createHash('sha256').update('secret+salt').digest('hex')
const passwordHash = saltedDigestHash({ algorithm: 'sha256', hexDigest, salt: '+salt', saltPosition: 'suffix' })

beforeAll(async () => {
  const usersFile = join(authority.directory, 'users.yml')
  writeFileSync(usersFile, `users: [{ name: filed, password: "${passwordHash}", limits: { networks: [10.0.0.0/8] } }]`)
  const tls = { ...authority.issue('server', '/CN=localhost'), ca: authority.ca.cert, userFromCert: 'cn' } as const
  broker = await startBroker({
    log: { level: 'error' },
    api: { insecure: true },
    mqtt: {
      limits: { packetBytesMax: 200_000 },
      listeners: {
        http: { type: 'http', port: 0, origins: ['https://app.test'], trustedProxies: ['127.0.0.1'] },
        urls: { type: 'http', port: 0, publishByGet: true, origins: ['*'] },
        anyPage: { type: 'ws', port: 0, origins: ['*'] },
        https: { type: 'https', port: 0, tls },
        proxied: { type: 'http', port: 0, proxyProtocol: 'required' },
        tokens: { type: 'http', port: 0, auth: 'jwt' },
        filed: { type: 'http', port: 0, auth: 'file', authFile: { path: usersFile }, trustedProxies: ['127.0.0.1'] },
        proxiedMqtt: { type: 'tcp', port: 0, proxyProtocol: 'required' },
        namedHttp: { type: 'http', port: 0, clientIdFromUser: true },
        namedMqtt: { type: 'tcp', port: 0, clientIdFromUser: true },
        local: { type: 'unix', path: socketPath },
      },
    },
    plugins: {
      auth: 'builtin',
      authJwt: {
        secret: JWT_SECRET,
        algorithms: ['HS256'],
        permissionsClaim: 'permissions',
        limitsClaim: 'limits',
        clientIdClaim: 'device',
      },
      events: [{ name: 'recorder', types: ['client.refused'], report: (event) => void events.push(event) }],
    },
  })
  await repeatIfAllowed(() => addUser('alice'))
  const rules = [{ effect: 'allow', action: 'both', topics: ['devices/%c/#'] }]
  await api('PUT', '/tenants/default/roles/device', { rules })
})
afterAll(async () => {
  await broker?.stop()
  authority.remove()
})

async function api(method: string, path: string, body?: object): Promise<string> {
  const init = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${broker.addresses.api}/api/v1${path}`, { method, ...init })
  if (!response.ok) throw new Error(await response.text())
  return await response.text()
}

async function addUser(name: string, fields = {}, tenant = 'default'): Promise<string> {
  await api('PUT', `/tenants/${tenant}/roles/default`, ALLOW_ALL)
  return await api('POST', `/tenants/${tenant}/users`, { name, passwordHash, ...fields })
}

function addressOf(listener: string): { host: string; port: number } {
  return { host: '127.0.0.1', port: Number(broker.addresses[listener]!.split(':')[1]) }
}

interface Options {
  user?: string | null
  body?: string
  headers?: Record<string, string>
  listener?: string
  agent?: Agent
}

async function send(line: string, { user = 'alice', body, headers, listener = 'http', agent }: Options = {}) {
  const [method, path] = line.split(' ')
  const auth = user === null ? null : user.includes(':') ? user : `${user}:secret`
  const sent = request({ ...addressOf(listener), method, path, auth, headers, agent: agent ?? false }).end(body)
  const [response] = (await once(sent, 'response')) as [IncomingMessage]
  return {
    status: response.statusCode,
    headers: response.headers,
    body: await text(response),
    isReused: sent.reusedSocket,
  }
}

const statusOf = async (line: string, options?: Options) => (await send(line, options)).status
const head = (line: string, user = 'alice') =>
  `${line} HTTP/1.1\r\nConnection: close\r\nAuthorization: Basic ${btoa(`${user}:secret`)}\r\n`

/** Sends bytes, and returns everything up to the close. */
function raw(bytes: string, listener = 'http'): Promise<string> {
  const socket = connect(addressOf(listener))
  socket.write(bytes)
  return text(socket)
}

function keepAlive(): Agent {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  onTestFinished(() => agent.destroy())
  return agent
}

async function subscribe(filter: string): Promise<IPublishPacket[]> {
  const options = { username: 'alice', password: 'secret', clientId: 'alice', protocolVersion: 5 } as const
  const client = await connectAsync(broker.url, { ...options, reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync())
  const packets: IPublishPacket[] = []
  client.on('message', (_topic, _payload, packet) => void packets.push(packet))
  await client.subscribeAsync(filter, { qos: 2 })
  return packets
}

describe('publishing and reading', () => {
  test('curl publishes and reads with a password, and over TLS with a certificate', async () => {
    const curl = async (...words: string[]) =>
      (await promisify(execFile)('curl', ['-q', '-sS', '--noproxy', '*', ...words])).stdout
    const packets = await subscribe('curl/#')
    const url = `http://${broker.addresses.http}/curl/a`
    // With --anyauth, curl sends its credentials only after the challenge.
    expect(await curl('--anyauth', '-u', 'alice:secret', '-d', '21.5', `${url}?retain`)).toBe(
      '{"reasonCode":0,"reason":"success"}\n',
    )
    await until(() => expect(packets).toMatchObject([{ topic: 'curl/a', qos: 1, payload: Buffer.from('21.5') }]))
    expect(packets[0]!.properties?.contentType).toBeUndefined()
    expect(events).toEqual([])
    const { cert, key } = authority.issue('alice', '/CN=alice')
    const secure = ['--cacert', authority.ca.cert, `https://${broker.addresses.https}/curl/a`]
    expect(await curl('--cert', cert, '--key', key, ...secure)).toBe('21.5')
    expect(await curl(...secure)).toContain('"status":401')
  })

  test('options and the content type reach subscribers and readers', async () => {
    const packets = await subscribe('options/#')
    const headers = { 'content-type': 'application/json' }
    await send('POST /options/a?qos=2&retain=1&expirySeconds=9000', { body: '{}', headers })
    await until(() => expect(packets).toMatchObject([{ qos: 2, properties: { contentType: 'application/json' } }]))
    const read = await send('GET /options/a')
    expect(read).toMatchObject({ status: 200, body: '{}', headers: { ...headers, 'mqtt-qos': '2' } })
    expect(Number(read.headers['mqtt-expiry-seconds'])).toBeLessThanOrEqual(9000)
    expect(await send('HEAD /options/a')).toMatchObject({ body: '', headers: { 'content-length': '2' } })
    expect(await statusOf('POST /options/a?retain=true', { body: '' })).toBe(200)
    expect(await statusOf('GET /options/a')).toBe(404)
  })

  test('the path is decoded but not normalized', async () => {
    const packets = await subscribe('#')
    packets.length = 0
    for (const path of ['//a/../b/', '/a%20b%2Fc%3F', '/%C3%A4', 'http://127.0.0.1/absolute'])
      await send(`POST ${path}`, { body: 'x' })
    const topics = () => packets.filter(({ retain }) => !retain).map(({ topic }) => topic)
    await until(() => expect(topics()).toEqual(['/a/../b/', 'a b/c?', 'ä', 'absolute']))
  })

  test.each(['text/html', 'image/svg+xml', 'text/javascript', 'text/plain, text/html', 'a\r\nSet-Cookie: ä'])(
    'a retained message of type %j is served as plain bytes',
    async (contentType) => {
      await broker.publish('page', '<script></script>', { qos: 1, retain: true, contentType })
      const { headers } = await send('GET /page')
      expect(headers).toMatchObject({
        'content-type': 'application/octet-stream',
        'x-content-type-options': 'nosniff',
        'content-security-policy': "default-src 'none'; sandbox",
      })
      expect(decodeURIComponent(String(headers['mqtt-content-type']))).toBe(contentType)
    },
  )

  test('a large body arrives whole, chunked and after 100 Continue', async () => {
    const body = 'abcdefg'.repeat(20_000)
    const headers = { 'transfer-encoding': 'chunked', expect: '100-continue' }
    expect(await statusOf('POST /large?retain', { body, headers })).toBe(200)
    expect((await send('GET /large')).body === body).toBe(true)
  })

  test('an HTTP/1.0 client that closes its sending side gets the response', async () => {
    const socket = connect(addressOf('http')).end(
      `${head('POST /old').replace('1.1', '1.0')}Content-Length: 1\r\n\r\nx`,
    )
    expect(await text(socket)).toMatch(/^HTTP\/1.1 200.*"reasonCode":16/s)
  })

  test('$delayed/ delays', async () => {
    const packets = await subscribe('later')
    await until(async () => expect(await statusOf('POST /$delayed/1/later', { body: 'x' })).toBe(200))
    await until(() => expect(packets).toHaveLength(1))
  })
})

describe('fixed senders', () => {
  test('PUT, a character set as the coding, and appended parameters are accepted', async () => {
    const packets = await subscribe('hook')
    await send('PUT /hook?qos=&clientId=&event=up&token=t', { body: 'x', headers: { 'content-encoding': 'UTF-8' } })
    await until(() => expect(packets.map(({ properties }) => properties?.userProperties)).toEqual([{ event: 'up' }]))
  })

  test('a GET publishes only with a payload, and a HEAD never', async () => {
    const packets = await subscribe('url')
    const options = { listener: 'urls', user: null, agent: keepAlive() }
    const url = '/url?username=alice&password=secret'
    expect(await statusOf(`HEAD ${url}&payload=head`, options)).toBe(405)
    expect(await statusOf(`GET ${url}`, options)).toBe(404)
    expect(await statusOf(`GET ${url}s&payload=wrong`, options)).toBe(401)
    expect(await statusOf(`GET ${url}&payload=a+b&retain&id=7`, options)).toBe(200)
    expect((await send(`GET ${url}`, options)).body).toBe('a b')
    const received = () => packets.map(({ payload, properties }) => [String(payload), properties?.userProperties])
    await until(() => expect(received()).toEqual([['a b', { id: '7' }]]))
  })

  test('the bound client id is the default, also after it changes', async () => {
    await addUser('bound', { roles: ['device'], clientId: 'b1' })
    const options = { user: 'bound', agent: keepAlive() }
    expect(await statusOf('POST /devices/b1/a', options)).toBe(200)
    await api('PUT', '/tenants/default/users/bound', { clientId: 'b2' })
    await until(async () => expect(await statusOf('POST /devices/b2/a', options)).toBe(200))
    expect(await statusOf('POST /devices/b1/a?clientId=b1', options)).toBe(403)
  })

  test('a trace shows refusals before and after the login, without the query', async () => {
    await addUser('traced', { clientId: 't1' }, 'watched')
    const { id } = JSON.parse(await api('POST', '/tenants/watched/traces', { client: 't1' }))
    const user = 'watched/traced'
    for (const line of ['POST /a/+?key=hidden', 'DELETE /a&key=hidden', 'POST /a?qos=hidden'])
      await send(line, { user })
    await send('POST /a', { user, body: 'x'.repeat(200_000) })
    const trace = await api('GET', `/tenants/watched/traces/${id}`)
    expect(JSON.parse(trace).events).toMatchObject(
      [400, 405, 400, 413].map((status) => ({ type: 'http.refused', detail: { status, user: 'traced' } })),
    )
    expect(trace).not.toContain('hidden')
  })

  test('a download resumes, unless the message has changed', async () => {
    await send('PUT /image?retain', { body: 'abcdef' })
    const etag = (await send('HEAD /image?nocache=1')).headers.etag!
    const headers = { range: 'bytes=4-', 'if-range': etag }
    expect(await send('GET /image', { headers })).toMatchObject({ status: 206, body: 'ef' })
    expect(await send('GET /image', { headers: { 'if-none-match': etag } })).toMatchObject({ status: 304, body: '' })
    await send('PUT /image?retain', { body: 'ABCDEF' })
    expect(await send('GET /image', { headers })).toMatchObject({ status: 200, body: 'ABCDEF' })
    const beyond = await send('GET /image', { headers: { range: 'bytes=6-' } })
    expect(beyond).toMatchObject({ status: 416, headers: { 'content-range': 'bytes */6' } })
  })

  test('the origin * admits every page, also to a WebSocket', async () => {
    const origin = 'https://any.test'
    const response = await send('POST /a', { listener: 'urls', headers: { origin } })
    expect(response).toMatchObject({ status: 200, headers: { 'access-control-allow-origin': origin } })
    const options = { username: 'alice', password: 'secret', wsOptions: { origin }, reconnectPeriod: 0 }
    const client = await connectAsync(`ws://127.0.0.1:${addressOf('anyPage').port}/mqtt`, options, false)
    expect(client.connected).toBe(true)
    await client.endAsync()
  })
})

describe('bad input', () => {
  test.each<[string, number, string, Options?]>([
    ['POST /', 400, 'must name a topic'],
    ['POST /a/+', 400, 'not a topic name'],
    ['GET /%23', 400, 'not a topic name'],
    ['POST /a%00', 400, 'not a topic name'],
    ['POST /a%ff', 400, 'percent-encoded'],
    [`POST /${'a/'.repeat(200)}`, 400, 'topic limits'],
    ['GET /$share/g/a', 400, 'shared subscription'],
    ['POST /a?qos=3', 400, 'from 0 to 2'],
    ['POST /a?qos=1&qos=0', 400, 'more than once'],
    ['GET /a?retain', 400, 'A read takes only'],
    ['GET /a?temp=1', 400, 'A read takes only', { listener: 'urls' }],
    ['GET /a?payload=1', 405, 'publishByGet'],
    ['GET /a?payload=1', 403, 'web page', { listener: 'urls', headers: { 'sec-fetch-site': 'cross-site' } }],
    ['GET /a?username=alice&password=secret', 401, 'user name is required', { user: null }],
    ['PUT /a', 400, 'resumed', { headers: { 'content-range': 'bytes 1-1/2' } }],
    ['POST /a?retain=yes', 400, 'true, false'],
    ['POST /a?expirySeconds=-1', 400, 'integer'],
    ['POST /a?clientId=%00', 400, '1 to 1024 bytes'],
    ['POST /$delayed/soon/a', 400, 'delay'],
    ['POST /a', 401, 'user name is required', { user: null }],
    ['POST /a', 401, 'bad user name or password', { user: 'alice:wrong' }],
    ['POST /a', 401, 'Authorization header', { headers: { authorization: 'Basic alice:secret' } }],
    ['POST /$SYS/broker/uptime', 403, 'reserved'],
    ['POST /a', 403, 'origins', { headers: { origin: 'https://other.test' } }],
    ['GET /api/v1/tenants', 404, 'no retained message'],
    ['DELETE /a', 405, 'Use POST'],
    ['POST /a', 413, 'packetBytesMax', { body: 'x'.repeat(200_000) }],
    ['POST /a', 415, 'coding', { headers: { 'content-encoding': 'gzip' } }],
  ])('%s gets %i: %s', async (line, status, detail, options) => {
    const { body } = await send(line, options)
    expect(JSON.parse(body)).toMatchObject({ status, detail: expect.stringContaining(detail) })
  })

  test.each([
    ['no length', `${head('POST /a')}\r\n`, 411],
    ['a huge length', `${head('POST /a')}Content-Length: 99999999999\r\nExpect: 100-continue\r\n\r\n`, 413],
    ['endless chunks', `${head('POST /a')}Transfer-Encoding: chunked\r\n\r\nfffff\r\n${'x'.repeat(200_001)}`, 413],
    ['a bad chunk', `${head('POST /a')}Transfer-Encoding: chunked\r\n\r\nzz\r\n`, 400],
    ['two lengths', `${head('POST /a')}Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n`, 400],
    ['huge headers', `${head('GET /a')}X: ${'x'.repeat(17_000)}\r\n\r\n`, 431],
    ['MQTT', '\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0', 400],
  ])('a request with %s', async (_, bytes, status) => {
    expect((await raw(bytes)).slice(0, 12)).toBe(`HTTP/1.1 ${status}`)
  })
})

describe('access', () => {
  test('%c is the user name or the given client id, unless that is reserved', async () => {
    await addUser('d1', { roles: ['device'] })
    await addUser('owner', { roles: ['device'], clientId: 'owned' })
    const lines = ['POST /devices/d1/a', 'POST /devices/d2/a', 'GET /devices/d2/a', 'POST /devices/d2/a?clientId=d2']
    const statuses = []
    for (const line of [...lines, 'POST /devices/owned/a?clientId=owned'])
      statuses.push(await statusOf(line, { user: 'd1' }))
    expect(statuses).toEqual([200, 403, 403, 200, 403])
    expect(await statusOf('POST /devices/owned/a?clientId=owned', { user: 'owner' })).toBe(200)
  })

  test.each<[string, string, string, object, number]>([
    ['disabled', 'PUT', '/users/disabled', { disabled: true }, 403],
    ['rekeyed', 'PUT', '/users/rekeyed', { passwordHash: null }, 401],
    ['demoted', 'PUT', '/users/demoted', { roles: ['device'] }, 403],
    ['moved', 'PUT', '/users/moved', { limits: { networks: '10.0.0.0/8' } }, 403],
    ['banned', 'PUT', '/bans/user/banned', {}, 403],
  ])('an open connection of a user that is %s is refused', async (user, method, path, change, status) => {
    await addUser(user)
    const options = { user, agent: keepAlive() }
    expect(await statusOf('POST /a', options)).toBe(200)
    await api(method, `/tenants/default${path}`, change)
    await until(async () => expect(await statusOf('POST /a', options)).toBe(status))
  })

  test('a user that is disabled while its body arrives publishes nothing', async () => {
    await addUser('slow')
    const socket = connect(addressOf('http'))
    socket.write(`${head('POST /slow', 'slow')}Expect: 100-continue\r\nContent-Length: 1\r\n\r\n`)
    await once(socket, 'readable')
    await api('PUT', '/tenants/default/users/slow', { disabled: true })
    await until(async () => expect(await statusOf('GET /slow', { user: 'slow' })).toBe(403))
    socket.write('x')
    expect(await text(socket)).toMatch(/^HTTP\/1.1 100 Continue\s+HTTP\/1.1 403/)
  })

  test('each request of a connection has its own credentials, and tenants are apart', async () => {
    await addUser('bob', {}, 'acme')
    const agent = keepAlive()
    await send('POST /private?retain', { body: 'x', agent })
    expect(await send('GET /private', { user: 'acme/bob', agent })).toMatchObject({ status: 404, isReused: true })
    expect(await send('GET /private', { user: null, agent })).toMatchObject({ status: 401, isReused: true })
    expect(await statusOf('GET /private', { user: 'acme/bob:wrong', agent })).toBe(401)
    const detail = { user: 'bob', claimedTenant: 'acme', listener: 'http', reason: 'bad-credentials' }
    await until(() => expect(events.at(-1)).toMatchObject({ detail }))
  })

  test('a Bearer token is verified once per connection, and can have a client id and networks', async () => {
    const bearer = (claims: object): Options => {
      const parts = [
        { alg: 'HS256' },
        { sub: 'jwt', device: 'j1', exp: 4e9, permissions: { publish: ['a'] }, ...claims },
      ]
      const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
      const authorization = `Bearer ${signed}.${createHmac('sha256', JWT_SECRET).update(signed).digest('base64url')}`
      return { user: null, listener: 'tokens', headers: { authorization }, agent }
    }
    const agent = keepAlive()
    for (let i = 0; i < 3; i++) expect(await statusOf('POST /a', bearer({}))).toBe(200)
    const metrics = await (await fetch(`${broker.addresses.api}/metrics`)).text()
    expect(metrics).toContain('flockmq_auth_tokens_total{result="accepted"} 1\n')
    expect(metrics).toContain('flockmq_listener_http_responses_total{listener="tokens",status="200"} 3\n')
    expect(await statusOf('POST /a', bearer({ exp: 1 }))).toBe(401)
    expect((await send('POST /a', bearer({ limits: { networks: ['10.0.0.0/8'] } }))).body).toContain('this network')
  })

  test('a listed origin gets CORS headers', async () => {
    const { headers } = await send('OPTIONS /a', { user: null, headers: { origin: 'https://app.test' } })
    expect(headers['access-control-allow-origin']).toBe('https://app.test')
  })

  test("a client's rate holds across connections and client ids", async () => {
    await addUser('limited', {}, 'slow')
    await api('PUT', '/tenants/slow/settings', { settings: { readBytesPerSecondMax: 100 } })
    // Each accepted message uses up more than half an hour of the rate.
    const options = { user: 'slow/limited', body: 'x'.repeat(190_000) }
    await until(async () => expect(await statusOf('POST /a', options)).toBe(429))
    expect(Number((await send('POST /a', options)).headers['retry-after'])).toBeGreaterThan(1)
    expect(await statusOf('POST /a?clientId=another', options)).toBe(429)
  })
})

describe('networks', () => {
  const proxyHeader = (address: string) =>
    address.includes(':') ? `PROXY TCP6 ${address} ::1 1 2\r\n` : `PROXY TCP4 ${address} 127.0.0.1 1 2\r\n`

  /** Resolves with the client, or with the reason code of its refusal. */
  function logIn(username: string, to: NetConnectOpts, preamble = ''): Promise<MqttClient | number> {
    const socket = connect(to)
    socket.write(preamble)
    const client = new MqttClient(() => socket, {
      username,
      password: 'secret',
      protocolVersion: 5,
      reconnectPeriod: 0,
    })
    onTestFinished(() => void client.end(true))
    return new Promise((resolve) => {
      client.on('connect', () => resolve(client)).on('error', (error) => resolve((error as { code: number }).code))
    })
  }

  const setNetworks = (networks: string) => api('PUT', '/tenants/default/roles/site', { limits: { networks } })

  beforeAll(async () => {
    const rules = [{ effect: 'allow', action: 'both', topics: ['#'] }]
    const role = { rules, limits: { networks: ['10.0.0.0/8', 'fd00::/8'] } }
    await repeatIfAllowed(() => api('PUT', '/tenants/default/roles/site', role))
    await addUser('plant', { roles: ['site'] })
  })

  test.each([
    ['10.1.2.3', true],
    ['::ffff:10.1.2.3', true],
    ['fd00::1', true],
    ['192.0.2.1', false],
    ['2001:db8::1', false],
  ])('a client at %s behind a proxy is admitted: %s', async (address, isAdmitted) => {
    const header = proxyHeader(address)
    expect(await logIn('plant', addressOf('proxiedMqtt'), header)).toEqual(isAdmitted ? expect.any(MqttClient) : 0x87)
    const status = isAdmitted ? 404 : 403
    expect(await raw(`${header}${head('GET /none', 'plant')}\r\n`, 'proxied')).toContain(`HTTP/1.1 ${status}`)
    expect(await statusOf('GET /none', { user: 'plant', headers: { 'x-forwarded-for': address } })).toBe(status)
  })

  test('X-Forwarded-For counts only from a trusted proxy', async () => {
    const forged = `${proxyHeader('192.0.2.1')}${head('GET /none', 'plant')}X-Forwarded-For: 10.1.2.3\r\n\r\n`
    expect(await raw(forged, 'proxied')).toContain('may not connect from this network')
  })

  test('a users file has them too', async () => {
    const options = { user: 'filed', listener: 'filed' }
    expect(await statusOf('POST /a', options)).toBe(403)
    expect(await statusOf('POST /a', { ...options, headers: { 'x-forwarded-for': '10.0.0.1' } })).toBe(200)
  })

  test('a Unix socket needs "unix", and a change disconnects only the clients outside', async () => {
    await setNetworks('0.0.0.0/0, ::/0')
    expect(await logIn('plant', { path: socketPath })).toBe(0x87)
    await setNetworks('unix, 127.0.0.1')
    const local = (await logIn('plant', { path: socketPath })) as MqttClient
    const remote = (await logIn('plant', addressOf('tcp'))) as MqttClient
    const disconnected = once(remote as never, 'disconnect')
    await setNetworks('unix')
    expect(await disconnected).toMatchObject([{ reasonCode: 0x87 }])
    await local.publishAsync('a', 'x', { qos: 1 })
  })

  test('a backup has the limit in tables of their own, and a restore keeps it', async () => {
    await addUser('saved', { limits: { networks: 'unix' } }, 'backed')
    const download = await fetch(`${broker.addresses.api}/api/v1/backup`)
    const bytes = Buffer.from(await download.arrayBuffer())
    const rows = (await recordsOf([bytes])).filter((record) => record.type === 'row')
    const named = (...names: string[]) => rows.filter(({ name }) => names.includes(name))
    expect(named('site', 'saved', 'alice').map(({ table }) => table)).toEqual([
      'network-limited-roles',
      'network-limited-users',
      'users',
    ])

    await api('DELETE', '/tenants/backed/users/saved')
    const file = join(authority.directory, 'backup')
    writeFileSync(file, await bytesOf(named('saved')))
    const output = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    await restore(file, { api: broker.addresses.api!, onConflict: 'fail', timeout: 60 }).finally(() =>
      output.mockRestore(),
    )
    expect(JSON.parse(await api('GET', '/tenants/backed/users/saved')).limits).toEqual({ networks: ['unix'] })
  })

  test('an export keeps the limit, or leaves the user out', async () => {
    await addUser('kept', { limits: { networks: '10.0.0.0/8 fd00::/8', connectionsMax: 2 } }, 'from')
    const body = await api('GET', '/tenants/from/user-export')
    const headers = { 'content-type': 'application/octet-stream' }
    await fetch(`${broker.addresses.api}/api/v1/tenants/to/user-import`, { method: 'POST', headers, body })
    const { limits } = JSON.parse(await api('GET', '/tenants/to/users/kept'))
    expect(limits).toEqual({ connectionsMax: 2, networks: ['10.0.0.0/8', 'fd00::/8'] })
    expect(await api('GET', '/tenants/from/user-export?format=mosquitto')).toContain('limited to networks')
  })
})

describe('clientIdFromUser', () => {
  test("a request cannot choose another id than its user's name", async () => {
    await addUser('named', { roles: ['device'] })
    const options = { user: 'named', listener: 'namedHttp', body: 'x' }
    expect(await send('POST /devices/other/a?clientId=other', options)).toMatchObject({ status: 403 })
    expect(await send('POST /devices/named/a?clientId=other', options)).toMatchObject({ status: 200 })
  })

  test('a name that is bound to another user as its id is refused, also if the broker assigns it', async () => {
    await addUser('backend')
    await addUser('owner-of-backend', { clientId: 'backend' })
    const login = { username: 'backend', password: 'secret', protocolVersion: 5, reconnectPeriod: 0 } as const
    for (const clientId of ['', 'chosen']) {
      const connecting = connectAsync(`mqtt://127.0.0.1:${addressOf('namedMqtt').port}`, { ...login, clientId })
      await expect(connecting).rejects.toMatchObject({ code: 0x87 })
    }
  })
})
