import { connect } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import type { Api, ApiRoute } from '../../../src/api/index.ts'
import { BrokerError, type ErrorCode } from '../../../src/base/errors.ts'
import { until } from '../../support/wait.ts'
import { recordingLogger } from '../plugin/helpers.ts'
import { echo, openTestApi } from './helpers.ts'

let api: Api
afterEach(() => api.stop())

interface Sent {
  method?: string
  type?: string
  body?: string | Uint8Array<ArrayBuffer>
}

/** The response of an `echo` route, or a problem. */
interface Answer {
  params: Record<string, string>
  query: object
  body: unknown
  code: string
  detail: string
}

async function ask(path: string, { method = 'GET', type = 'application/json', body }: Sent = {}) {
  const init = body === undefined ? { method } : { method, body, headers: { 'content-type': type } }
  const response = await fetch(`${api.address}/api/v1${path}`, init)
  const kind = response.headers.get('content-type')
  return { status: response.status, kind, headers: response.headers, answer: (await response.json()) as Answer }
}

/** Sends a request that must fail, and returns the status and detail. */
async function refused(path: string, sent?: Sent): Promise<string> {
  const { kind, status, answer } = await ask(path, sent)
  expect(kind).toMatch(/^application\/problem\+json/)
  expect(answer).toMatchObject({ type: `/api/docs#${answer.code}`, title: expect.any(String), status })
  return `${status} ${answer.detail}`
}

test("the query is validated against the route's schema", async () => {
  const query = { limit: { type: 'integer', minimum: 1, maximum: 9 }, state: { enum: ['on', 'off'] } }
  api = await openTestApi({ routes: [echo({ query }), echo({ path: '/bare' })] })
  // The handler receives values of the declared types.
  expect((await ask('/things?limit=5&state=on')).answer.query).toEqual({ limit: 5, state: 'on' })
  expect((await ask('/things')).answer.query).toEqual({})
  expect(await refused('/things?limt=5')).toBe(
    '400 The query has an unknown field "limt": allowed fields are limit, state',
  )
  expect(await refused('/bare?a=5')).toBe('400 The query has an unknown field "a": none are allowed')
  expect(await refused('/things?limit=10')).toBe('400 "limit" in the query must be <= 9')
  expect(await refused('/things?limit=x')).toBe('400 "limit" in the query must be integer')
  expect(await refused('/things?limit=1&limit=2')).toBe('400 "limit" in the query must be integer')
  expect(await refused('/things?state=up')).toBe('400 "state" in the query must be one of on, off')
})

test("the body is validated against the route's schema at every depth", async () => {
  const inner = { type: 'object', properties: { secret: { type: 'integer' } } }
  const body = { type: 'object', required: ['name'], properties: { name: { type: 'string' }, inner } }
  const open = { type: 'object', additionalProperties: { type: 'string' } }
  const post = (path: string, more: Partial<ApiRoute> = {}) => echo({ method: 'POST', path, ...more })
  api = await openTestApi({ routes: [post('/things', { body }), post('/free', { body: open }), post('/bare')] })
  const send = (path: string, value: unknown) => refused(path, { method: 'POST', body: JSON.stringify(value) })
  const good = await ask('/things', { method: 'POST', body: '{"name":"a","inner":{"secret":1}}' })
  expect(good.answer.body).toEqual({ name: 'a', inner: { secret: 1 } })
  expect((await ask('/free', { method: 'POST', body: '{"a":"b"}' })).status).toBe(200)
  expect((await ask('/free', { method: 'POST' })).answer.body).toEqual({})
  expect((await ask('/bare', { method: 'POST', body: '' })).status).toBe(200)
  expect(await send('/things', { nam: 'a' })).toBe('400 The body must have "name"')
  expect(await refused('/things', { method: 'POST' })).toBe('400 The body must have "name"')
  expect(await send('/things', { name: 'a', x: 1 })).toBe(
    '400 The body has an unknown field "x": allowed fields are name, inner',
  )
  expect(await send('/things', { name: 1 })).toBe('400 "name" in the body must be string')
  expect(await send('/things', { name: 'a', inner: { y: 1 } })).toBe(
    '400 "inner" in the body has an unknown field "y": allowed fields are secret',
  )
  // The error does not quote the value.
  expect(await send('/things', { name: 'a', inner: { secret: 'hush' } })).toBe(
    '400 "inner.secret" in the body must be integer',
  )
  expect(await send('/bare', { a: 1 })).toBe('400 This route does not accept a request body')
  expect(await refused('/things', { method: 'POST', body: '{' })).toMatch(/^400 Body is not valid JSON/)
  expect(await send('/things', JSON.parse('{"name":"a","__proto__":{"a":1}}'))).toMatch(/^400 /)
})

test('other content types and larger bodies are accepted only by routes that declare them', async () => {
  const bytes = echo({
    method: 'POST',
    path: '/bytes',
    body: 'bytes',
    bodyBytesMax: 200_000,
    handle: ({ body }) => ({ bytes: (body as Buffer).length, first: (body as Buffer)[0] }),
  })
  const big = echo({ method: 'POST', path: '/big', body: { type: 'object', additionalProperties: true } })
  api = await openTestApi({ routes: [bytes, big, { ...big, path: '/bigger', bodyBytesMax: 200_000 }] })
  const body = new Uint8Array(150_000).fill(255)
  expect((await ask('/bytes', { method: 'POST', body, type: 'image/png' })).answer).toEqual({
    bytes: 150_000,
    first: 255,
  })
  // A JSON body is also passed as raw bytes.
  expect((await ask('/bytes', { method: 'POST', body: '{}' })).answer).toMatchObject({ bytes: 2 })
  expect(await refused('/bytes', { method: 'POST', body: new Uint8Array(200_001), type: 'a/b' })).toMatch(/^413 /)
  const text = JSON.stringify({ text: 'x'.repeat(100_000) })
  expect(await refused('/big', { method: 'POST', body: text })).toMatch(/^413 /)
  expect((await ask('/bigger', { method: 'POST', body: text })).status).toBe(200)
  expect(await refused('/big', { method: 'POST', body: '{}', type: 'text/plain' })).toMatch(/^415 /)
})

test.each(['; utf-8', '; charset = utf-8', '; charset=', '; charset=utf-8, application/json'])(
  'the malformed parameters "%s" of a content type are ignored',
  async (parameters) => {
    const bytes = echo({ method: 'POST', path: '/bytes', body: 'bytes' })
    api = await openTestApi({ routes: [echo({ method: 'POST', body: { type: 'object' } }), bytes] })
    const send = async (path: string, type: string) =>
      (await ask(path, { method: 'POST', body: '{}', type: type + parameters })).status
    expect(await send('/things', 'application/json')).toBe(200)
    expect(await send('/bytes', 'text/plain')).toBe(200)
    expect(await send('/things', 'text/plain')).toBe(415)
  },
)

test('path parameters may be as long as a client id and contain special characters', async () => {
  api = await openTestApi({ routes: [echo({ path: '/things/:id/parts' })] })
  for (const id of ['a/b c%2F?&#', 'ü'.repeat(32_767), '%', '..%2F..']) {
    const { answer } = await ask(`/things/${encodeURIComponent(id)}/parts`)
    expect(answer.params.id === id, id.slice(0, 20)).toBe(true)
  }
  expect(await refused('/things/%zz/parts')).toMatch(/^400 /)
  expect(await refused(`/things/${'x'.repeat(250_000)}/parts`)).toMatch(
    /^431 The URL and headers together must not exceed \d+ bytes/,
  )
})

test('invalid path parameters are rejected', async () => {
  api = await openTestApi({ routes: [echo({ path: '/tenants/:tenant/things/:id' })] })
  expect((await ask('/tenants/acme%3A1/things/b')).answer.params).toEqual({ tenant: 'acme:1', id: 'b' })
  for (const tenant of ['a%00b', 'a%20b', 'x'.repeat(65)]) {
    expect(await refused(`/tenants/${tenant}/things/b`)).toMatch(/^400 ".*" is not a valid tenant name: /s)
  }
  for (const id of ['a%00b', 'x'.repeat(65_536)]) {
    expect(await refused(`/tenants/acme/things/${id}`)).toMatch(
      /^400 The path parameter "id" must be at most 65,535 bytes/,
    )
  }
})

test('an unknown path gets 404, and an unsupported method 405', async () => {
  api = await openTestApi({ routes: [echo({ path: '/things/:id' }), echo({ path: '/things/:id', method: 'DELETE' })] })
  expect(await refused('/thing/1')).toBe('404 Unknown path "/api/v1/thing/1": see /api/docs')
  expect(await refused('/things/1', { method: 'PUT' })).toBe('405 This path does not support PUT: use GET, DELETE')
  expect((await ask('/things/1', { method: 'PUT' })).headers.get('allow')).toBe('GET, DELETE')
})

test('each error code has its status, and an unexpected error reveals no details', async () => {
  const log = recordingLogger()
  const statuses: Partial<Record<ErrorCode, number>> = {
    NOT_FOUND: 404,
    CONFIG_INVALID: 400,
    CONFLICT: 409,
    NO_QUORUM: 503,
    TIMEOUT: 504,
    QUOTA_EXCEEDED: 429,
  }
  const routes = Object.keys(statuses).map((code): ApiRoute => {
    return echo({ path: `/${code}`, handle: () => Promise.reject(new BrokerError(code as ErrorCode, `It is ${code}`)) })
  })
  const bug = () => {
    throw new Error('password=hush')
  }
  api = await openTestApi({ log, routes: [...routes, echo({ path: '/bug/:id', handle: bug })] })
  for (const [code, status] of Object.entries(statuses))
    expect(await refused(`/${code}`)).toBe(`${status} It is ${code}`)
  expect(log.lines).toEqual([])
  expect(await refused('/bug/7')).toBe("500 The request failed with an unexpected error: see the node's log")
  expect(log.lines).toMatchObject([{ level: 'error', fields: { method: 'GET', path: '/api/v1/bug/:id' } }])
})

test('a malformed HTTP request also gets a problem response', async () => {
  api = await openTestApi()
  const socket = connect(Number(new URL(api.address).port), '127.0.0.1', () =>
    socket.write('\x10\x0c\x00\x04MQTT\r\n\r\n'),
  )
  let text = ''
  for await (const part of socket.setEncoding('utf8')) text += part
  expect(text).toMatch(/^HTTP\/1.1 400 Bad Request\r\ncontent-type: application\/problem\+json\r\n/)
  expect(JSON.parse(text.split('\r\n\r\n')[1]!)).toMatchObject({ status: 400, code: 'INVALID_ARGUMENT' })
})

test('concurrent large bodies are rejected until earlier requests finish', async () => {
  const route = { method: 'POST', path: '/big', body: { type: 'string' }, bodyBytesMax: 1 << 26 } as const
  api = await openTestApi({ routes: [echo({ ...route, handle: () => ({}) })] })
  const { hostname, port } = new URL(api.address)
  const slow = connect(Number(port), hostname).on('error', () => {})
  const head = [
    'POST /api/v1/big HTTP/1.1',
    'host: localhost',
    'content-type: application/json',
    `content-length: ${1 << 26}`,
  ]
  slow.write([...head, '', '"'].join('\r\n'))
  const body = JSON.stringify('x'.repeat(1_000))
  await until(async () => {
    expect(await refused('/big', { method: 'POST', body })).toMatch(/^503 Too many large requests are in progress/)
  })
  slow.destroy()
  await until(async () => expect(await ask('/big', { method: 'POST', body })).toMatchObject({ status: 200 }))
})
