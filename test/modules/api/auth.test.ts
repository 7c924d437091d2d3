import { request } from 'node:http'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import type { Api, ApiToken } from '../../../src/api/index.ts'
import { ManualClock, recordingLogger } from '../plugin/helpers.ts'
import { echo, openTestApi, token } from './helpers.ts'

let api: Api
afterEach(() => api.stop())

interface Answer {
  status: number
  detail: string
  text: string
}

function get(path: string, headers: Record<string, string> = {}): Promise<Answer> {
  // Uses node:http, because fetch overrides the Host header.
  return new Promise((resolve, reject) => {
    const sent = request(api.address + path, { headers, agent: false }, async (response) => {
      let text = ''
      for await (const part of response.setEncoding('utf8')) text += part
      const detail = text.startsWith('{') ? (JSON.parse(text).detail ?? '') : ''
      resolve({ status: response.statusCode!, detail, text })
    })
    sent.on('error', reject).end()
  })
}

const as = ({ token }: ApiToken) => ({ authorization: `Bearer ${token}` })

test('with tokens configured, only the probes and the documentation are unauthenticated', async () => {
  const owner = token('owner', 'admin')
  api = await openTestApi({ tokens: [owner], routes: [echo({})] })
  for (const path of ['/healthz', '/readyz', '/api/docs', '/api/docs/openapi.json']) {
    expect((await get(path)).status).toBe(200)
  }
  for (const path of ['/metrics', '/api/v1/things', '/nothing', '/healthz/../metrics', '//healthz', '/api/docs/x']) {
    expect((await get(path)).status, path).toBe(401)
    expect((await get(path, { authorization: `Basic ${owner.token}` })).status).toBe(401)
  }
  expect((await get('/metrics', { authorization: 'Bearer secret-of-owne' })).status).toBe(401)
  expect((await get('/metrics', as(owner))).status).toBe(200)
  expect((await get('/api/v1/things', { authorization: `bearer ${owner.token}` })).status).toBe(200)
})

test('a role can use the routes that require it or a lower role', async () => {
  const roles = ['read', 'publish', 'operate', 'admin'] as const
  const tokens = roles.map((role) => token(role, role))
  api = await openTestApi({ tokens, routes: roles.map((role) => echo({ path: `/${role}`, role })) })
  for (const [i, caller] of tokens.entries()) {
    const statuses = await Promise.all(roles.map(async (role) => (await get(`/api/v1/${role}`, as(caller))).status))
    expect(statuses).toEqual(roles.map((_, needed) => (needed <= i ? 200 : 403)))
    expect((await get('/metrics', as(caller))).status).toBe(200)
  }
  expect((await get('/api/v1/operate', as(tokens[0]!))).detail).toBe(
    'This operation requires the API role "operate", but the token "read" has the role "read"',
  )
})

test("a token restricted to a tenant can access only that tenant's paths", async () => {
  const acme = token('acme-app', 'admin', 'acme')
  const tenants = echo({ path: '/tenants' })
  const quotas = echo({ path: '/tenants/:tenant/quotas', clusterWide: true })
  const routes = [
    tenants,
    echo({ path: '/tenants/:tenant' }),
    echo({ path: '/tenants/:tenant/things' }),
    quotas,
    echo({}),
  ]
  api = await openTestApi({ tokens: [acme, token('owner', 'admin')], routes })
  const status = async (path: string) => (await get(path, as(acme))).status
  for (const path of ['/tenants/acme', '/tenants/acme/things', '/tenants/%61cme/things']) {
    expect(await status(`/api/v1${path}`), path).toBe(200)
  }
  const others = ['/tenants/other', '/tenants/other/things', '/tenants/ACME/things', '/tenants/acme%2F/things']
  for (const path of ['/tenants', '/things', '/tenants/acme/quotas', ...others]) {
    expect(await status(`/api/v1${path}`), path).toBe(403)
  }
  expect(await status('/metrics')).toBe(403)
  expect((await get('/api/v1/things', as(acme))).detail).toBe(
    'The token "acme-app" is restricted to tenant "acme": it can only access paths under /tenants/acme',
  )
  expect((await get('/api/v1/tenants/acme/quotas', as(token('owner', 'admin')))).status).toBe(200)
})

test('an address that guesses tokens is throttled, even with a valid token, unless that is generated', async () => {
  const clock = new ManualClock()
  const log = recordingLogger()
  const owner = token('owner', 'admin')
  const generated = { ...token('init', 'admin'), token: '7d20c9e41b5a8341f7a09c3be652c85e13d7f0a40b93e6f2' }
  api = await openTestApi({ clock, log, tokens: [owner, generated] })
  const guess = async (token: string) => (await get('/metrics', { authorization: `Bearer ${token}` })).status
  for (let i = 0; i < 10; i++) expect(await guess(`guess-${i}`)).toBe(401)
  expect(await guess('guess-10')).toBe(429)
  expect(await guess(owner.token)).toBe(429)
  expect(await guess(generated.token)).toBe(200)
  expect((await get('/healthz')).status).toBe(200)
  clock.advance(1_000)
  expect(await guess('guess-11')).toBe(401)
  expect(await guess('guess-12')).toBe(429)
  clock.advance(1_000)
  expect(await guess(owner.token)).toBe(200)
  expect(log.lines.length).toBeGreaterThan(0)
  expect(JSON.stringify(log.lines)).not.toMatch(/guess-|secret-of/)
})

test('without tokens, only loopback hosts are accepted and cross-origin requests are rejected', async () => {
  api = await openTestApi()
  const { host } = new URL(api.address)
  expect((await get('/metrics')).status).toBe(200)
  expect((await get('/metrics', { host: 'localhost:1' })).status).toBe(200)
  expect((await get('/metrics', { origin: api.address })).status).toBe(200)
  expect((await get('/healthz', { host: 'probe.example' })).status).toBe(200)
  // DNS rebinding: the page's own host name resolves to 127.0.0.1.
  expect(await get('/metrics', { host: 'evil.example' })).toMatchObject({
    status: 403,
    detail: expect.stringContaining('not "evil.example": set api.token'),
  })
  expect((await get('/metrics', { host, origin: 'https://evil.example' })).status).toBe(403)
  expect((await get('/metrics', { host, origin: 'null' })).status).toBe(403)
})

test.each([
  ['1.1', 'X-Forwarded-For: 192.0.2.1\r\n'],
  ['1.1', 'X-Forwarded-Proto: https\r\n'],
  ['1.1', 'X-Real-IP: 192.0.2.1\r\n'],
  ['1.1', 'Forwarded: for=192.0.2.1\r\n'],
  ['1.1', 'Via: 1.1 proxy\r\n'],
  ['1.0', ''],
])('a request of a local proxy needs a token: HTTP/%s %j', async (version, header) => {
  const send = (path: string, authorization = '') => {
    const { host, port } = new URL(api.address)
    const socket = connect(Number(port), '127.0.0.1')
    socket.write(`GET ${path} HTTP/${version}\r\nHost: ${host}\r\nConnection: close\r\n${header}${authorization}\r\n`)
    return text(socket)
  }
  api = await openTestApi()
  expect(await send('/metrics')).toMatch(/^HTTP\/1.1 403.*requests through a proxy are rejected.*set api.token/s)
  expect(await send('/readyz')).toMatch(/^HTTP\/1.1 200/)
  await api.stop()
  const owner = token('owner', 'admin')
  api = await openTestApi({ tokens: [owner] })
  expect(await send('/metrics', `Authorization: Bearer ${owner.token}\r\n`)).toMatch(/^HTTP\/1.1 200/)
})
