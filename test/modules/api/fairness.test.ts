import { connect } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { ApiOptions, ApiRoute, ApiToken } from '../../../src/api/index.ts'
import { CallerMemory } from '../../../src/rpc/access/caller-memory.ts'
import { tenantHolder } from '../../../src/rpc/access/fair-pool.ts'
import { until } from '../../support/wait.ts'
import { echo, openTestApi, token } from './helpers.ts'

const MIB = 1024 * 1024
const ops = token('ops', 'admin')
const tenants = Array.from({ length: 17 }, (_, index) => token(`t${index}`, 'admin', `t${index}`))
const [acme, other] = tenants as [ApiToken, ApiToken]
const place = { role: 'read', tag: 'things', summary: 'Things.' } as const
const post = (route: Parameters<typeof echo>[0] = {}) =>
  echo({
    method: 'POST',
    path: '/tenants/:tenant/x',
    body: 'bytes',
    bodyBytesMax: 4 * MIB,
    handle: () => ({}),
    ...route,
  })

async function start(routes: ApiRoute[], options: Partial<ApiOptions> = {}) {
  const api = await openTestApi({ tokens: [ops, ...tenants], routes, ...options })
  onTestFinished(() => api.stop())
  const pathOf = (as: ApiToken) => `/api/v1/tenants/${as.tenant ?? 't0'}/x`
  const head = (as: ApiToken, method: string, bytes = 0) =>
    `${method} ${pathOf(as)} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${as.token}\r\n` +
    `content-type: application/json\r\ncontent-length: ${bytes}\r\nexpect: 100-continue\r\n\r\n`
  /** Sends raw text, and resolves once the server has read the first headers. */
  const open = async (text: string) => {
    const socket = connect(Number(new URL(api.address).port), '127.0.0.1').on('error', () => {})
    onTestFinished(() => void socket.destroy())
    const client = { socket, received: '' }
    socket.setEncoding('utf8').on('data', (part) => (client.received += part))
    socket.write(text)
    await new Promise((resolve) => socket.once('data', resolve).once('close', resolve))
    return client
  }
  const call = (as: ApiToken, body?: string) =>
    fetch(api.address + pathOf(as), {
      headers: { authorization: `Bearer ${as.token}`, 'content-type': 'application/json' },
      ...(body === undefined ? {} : { method: 'POST', body }),
    })
  return { api, head, open, call }
}

function barrier(): { passed: Promise<void>; open(): void } {
  let open = () => {}
  const passed = new Promise<void>((resolve) => (open = resolve))
  return { passed, open }
}

test.each([
  ['one tenant', Array<ApiToken>(16).fill(acme), 10],
  ['sixteen tenants', tenants.slice(0, 16), 5],
])('stalled uploads of %s block neither another tenant nor the operator', async (_, callers, refused) => {
  const { head, open, call } = await start([post()])
  const uploads: { received: string }[] = []
  for (const as of callers) uploads.push(await open(head(as, 'POST', 4 * MIB)))
  expect((await call(tenants[16]!, 'x'.repeat(MIB))).status).toBe(200)
  expect((await call(ops, 'x'.repeat(4 * MIB))).status).toBe(200)
  await until(() => expect(uploads.filter(({ received }) => received.includes(' 503 '))).toHaveLength(refused))
})

test('a stalled upload is refused as soon as its configured token is removed', async () => {
  const { api, head, open } = await start([post()])
  const upload = await open(head(acme, 'POST', 2))
  api.setTokens([ops])
  await until(() => expect(upload.socket.destroyed).toBe(true))
  expect(upload.received).toMatch(/ 401 .*during the request/s)
})

test('a stored token is checked again when the body has arrived, without waiting for its watch', async () => {
  const stored = { ...acme, token: 'fmq_secret' }
  let exists = true
  const handle = vi.fn(() => ({}))
  const storedTokens = { find: () => (exists ? stored : null), watch: () => () => {} }
  const { head, open } = await start([post({ handle })], { storedTokens })
  const upload = await open(head(stored, 'POST', 2))
  exists = false
  upload.socket.write('{}')
  await until(() => expect(upload.received).toContain(' 401 '))
  expect(handle).not.toHaveBeenCalled()
})

test('a running change stops at its next checkpoint when its token is removed', async () => {
  const [started, removed] = [barrier(), barrier()]
  const route = post({
    handle: async ({ checkpoint }) => {
      started.open()
      await removed.passed
      await checkpoint()
      return {}
    },
  })
  const { api, call } = await start([route])
  const response = call(acme, '{}')
  await started.passed
  api.setTokens([ops])
  removed.open()
  expect((await response).status).toBe(401)
})

test('a tenant runs 16 requests at a time, even if their clients disconnect, and the rest wait', async () => {
  const done = barrier()
  let started = 0
  const route = echo({
    path: '/tenants/:tenant/x',
    handle: async ({ caller }) => {
      if (caller.name !== acme.name) return {}
      started++
      await done.passed
      return {}
    },
  })
  const { head, open, call } = await start([route])
  for (let count = 1; count <= 16; count++) {
    const { socket } = await open(head(acme, 'GET'))
    await until(() => expect(started).toBe(count))
    socket.destroy()
  }
  const waiting = await open(head(acme, 'GET'))
  for (const as of [other, ops]) expect((await call(as)).status).toBe(200)
  expect(started).toBe(16)
  done.open()
  await until(() => expect(waiting.received).toContain(' 200 '))
})

test.each<[string, number, ApiRoute]>([
  ['event streams', 224, { ...place, method: 'GET', path: '/tenants/:tenant/x', stream: () => () => {} }],
  [
    'downloads',
    6,
    {
      ...place,
      method: 'GET',
      path: '/tenants/:tenant/x',
      download: () => ({
        body: (async function* () {
          yield Buffer.from('first')
          await barrier().passed
        })(),
      }),
    },
  ],
])("one tenant's %s leave room for another tenant and the operator", async (_, count, route) => {
  const { call } = await start([route])
  const held = await Promise.all(Array.from({ length: count }, () => call(acme)))
  expect((await call(acme)).status).toBe(503)
  for (const as of [ops, other]) held.push(await call(as))
  expect(held.map(({ status }) => status)).toEqual(Array(count + 2).fill(200))
})

test('idle connections, with or without a token, do not keep another tenant or the operator out', async () => {
  const { head, open, call } = await start([echo({ path: '/tenants/:tenant/x' })], { filesMax: 32 })
  const clients: Awaited<ReturnType<typeof open>>[] = []
  for (let count = 0; count < 20; count++) {
    const client = await open(head(acme, 'GET'))
    await until('the response arrives', () => / (200|503) /.test(client.received))
    clients.push(client)
  }
  expect(clients.filter(({ received }) => received.includes(' 200 '))).toHaveLength(7)
  await until(() => expect(clients.filter(({ socket }) => !socket.destroyed)).toHaveLength(7 + 4))
  for (const as of [other, ops]) expect((await call(as)).status).toBe(200)
})

test('pipelined requests run in order, and hold nothing while they wait', async () => {
  let streams = 0
  const stream = () => {
    streams++
    return () => void streams--
  }
  const { head, open, call } = await start([post(), { ...place, method: 'GET', path: '/tenants/:tenant/x', stream }])
  const client = await open(`${head(acme, 'POST', 2)}{}`.repeat(3) + head(acme, 'GET').repeat(20))
  await until(() => expect(client.received.match(/ 200 /g)).toHaveLength(4))
  expect((await call(ops, '{}')).status).toBe(200)
  expect(streams).toBe(1)
  client.socket.destroy()
  await until(() => expect(streams).toBe(0))
  const flood = await open('GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n'.repeat(200))
  await until(() => expect(flood.socket.destroyed).toBe(true))
  expect(flood.received.match(/ 200 /g)).toHaveLength(1 + 128)
})

test.each([
  ['['.repeat(32) + ']'.repeat(32), null],
  [JSON.stringify(['\\', `"${'[,'.repeat(200_000)}`]), null],
  [`[${'0,'.repeat(99_999)}0]`, null],
  ['['.repeat(2 * MIB), 'The body is nested more than 32 levels deep'],
  [`["\\\\",${'{"a":'.repeat(33)}`, 'The body is nested more than 32 levels deep'],
  [`[${'0,'.repeat(100_000)}0]`, 'The body has more than 100000 values: split the request'],
  [`[${'{"a":"b"},'.repeat(60_000)}0]`, 'The body has more than 100000 values: split the request'],
])('the depth and the values of a JSON body are limited (%#)', async (body, detail) => {
  const { call } = await start([post({ body: {} })])
  expect(await (await call(acme, body)).json()).toEqual(detail === null ? {} : expect.objectContaining({ detail }))
})

test('a connection is closed for its memory only while it has no request in progress', async () => {
  const memory = new CallerMemory(32 * MIB)
  const [started, done] = [barrier(), barrier()]
  const route = post({
    handle: async () => {
      started.open()
      await done.passed
      return {}
    },
  })
  const { head, open } = await start([route], { memory })
  const client = await open(`${head(acme, 'POST', 2)}{}`)
  await started.passed
  memory.take(tenantHolder('t0'), 6 * MIB)
  // This exceeds the tenants' part by one byte, which the connection could make up for.
  const takeTooMuch = () => memory.open(tenantHolder('t1')).tryAdd(10.5 * MIB - memory.heldBytes + 1)
  expect(takeTooMuch()).toBe(false)
  done.open()
  await until(() => expect(client.received).toContain(' 200 '))
  expect(takeTooMuch()).toBe(true)
  await until(() => expect(client.socket.destroyed).toBe(true))
})
