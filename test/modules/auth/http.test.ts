import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, expect, onTestFinished, test } from 'vitest'
import { HttpAuth } from '../../../src/auth/http/auth.ts'
import { AUTH_HTTP_OPTIONS, type AuthHttpOptions } from '../../../src/auth/http/options.ts'
import { GuardedAuth } from '../../../src/auth/index.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { EventBus } from '../../../src/events/index.ts'
import { until } from '../../support/wait.ts'
import { authRequest, ManualClock, metricsOf, recordingLogger } from '../plugin/helpers.ts'

interface Call {
  path: string
  authorization: string | undefined
  body: Record<string, unknown>
}

type Answer = { status?: number; body?: unknown; text?: string; headers?: Record<string, string> }

/** Starts a webhook that computes its response from the request. Null means that it never responds. */
async function webhook(answer: (call: Call) => Answer | null) {
  const calls: Call[] = []
  const server = createServer(async (request, response) => {
    const chunks: Buffer[] = []
    for await (const chunk of request) chunks.push(chunk as Buffer)
    const { authorization } = request.headers
    const call = { path: request.url!, authorization, body: JSON.parse(Buffer.concat(chunks).toString()) }
    calls.push(call)
    const given = answer(call)
    if (given !== null)
      response.writeHead(given.status ?? 200, given.headers).end(given.text ?? JSON.stringify(given.body))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const close = () => {
    server.closeAllConnections()
    server.close()
  }
  onTestFinished(close)
  return { calls, close, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/connect` }
}

const DEADLINE_MS = 30_000

function auth(given: Partial<AuthHttpOptions>, clock: Clock = systemClock) {
  const defaults = Object.entries(AUTH_HTTP_OPTIONS).map(([name, option]) => [name, option.default])
  const logger = recordingLogger()
  const events = new EventBus({ clock, logger })
  const failures: unknown[] = []
  events.add({ name: 'f', types: ['plugin.failed'], report: ({ detail }) => failures.push(detail.message) })
  const options = { ...(Object.fromEntries(defaults) as AuthHttpOptions), ...given }
  const guard = { clock, logger, events, deadlineMs: DEADLINE_MS, failuresMax: 3, openMs: 1_000 }
  const plugin = new HttpAuth(options, guard)
  onTestFinished(() => plugin.stop())
  return { plugin, failures, logger }
}

const ALICE = { username: 'alice', password: 'sesame' }

test('one request per CONNECT returns the identity and the permissions', async () => {
  const { url, calls } = await webhook(() => ({
    body: {
      result: 'accepted',
      tenant: 'acme',
      permissions: { both: 'a/%u/#' },
      expiresInSeconds: 60,
      ownsClientId: true,
    },
  }))
  const { plugin } = auth({ url, headers: ['Authorization: Bearer secret'] })
  const beforeMs = Date.now()
  const result = await plugin.authenticate(authRequest({ ...ALICE, clientId: 'c1' }))
  if (result.result !== 'accepted') throw new Error(result.reason)
  const { tenant, user, permissions, expiresAtMs } = result.identity
  expect([tenant, user, result.identity.ownsClientId]).toEqual(['acme', 'alice', true])
  expect(expiresAtMs).toBeGreaterThanOrEqual(beforeMs + 60_000)
  expect(expiresAtMs).toBeLessThanOrEqual(Date.now() + 60_000)
  expect([permissions.publish('a/alice/x', 0, false), permissions.publish('a/bob/x', 0, false)]).toEqual([true, false])
  expect(calls).toHaveLength(1)
  expect(calls[0]).toMatchObject({ path: '/connect', authorization: 'Bearer secret' })
  expect(calls[0]!.body).toMatchObject({ clientId: 'c1', username: 'alice', password: 'sesame', protocol: 5 })
})

const refusals: [string, Answer, object][] = [
  [
    'an explicit refusal',
    { body: { result: 'refused', reasonCode: 0x8a, reason: 'banned' } },
    { reasonCode: 0x8a, reason: 'banned' },
  ],
  ['a status 401', { status: 401 }, { reasonCode: 0x86 }],
  ['a status 403', { status: 403 }, { reasonCode: 0x87 }],
  ['a status 500', { status: 500 }, { reasonCode: 0x88 }],
  ['a status 404', { status: 404 }, { reasonCode: 0x88 }],
  ['invalid JSON', { text: 'sesame' }, { reasonCode: 0x88 }],
  ['no permissions', { body: { result: 'accepted' } }, { reasonCode: 0x88 }],
  ['a misspelt key', { body: { result: 'accepted', permissions: 'all', tennant: 'a' } }, { reasonCode: 0x88 }],
  ['a tenant with a slash', { body: { result: 'accepted', permissions: 'all', tenant: 'a/b' } }, { reasonCode: 0x88 }],
  ['an oversized response', { text: ' '.repeat(300_000) }, { reasonCode: 0x88 }],
]
test.each(refusals)('a client is refused: %s', async (_, answer, expected) => {
  const { plugin, failures, logger } = auth({ url: (await webhook(() => answer)).url })
  expect(await plugin.authenticate(authRequest(ALICE))).toMatchObject({ result: 'refused', ...expected })
  expect(failures).toHaveLength('reasonCode' in expected && expected.reasonCode === 0x88 ? 1 : 0)
  expect(JSON.stringify([failures, logger.lines])).not.toContain('sesame')
})

describe('when the webhook does not respond', () => {
  test('the call times out, and repeated timeouts open the circuit breaker', async () => {
    const clock = new ManualClock()
    const { url, calls } = await webhook(() => {
      clock.advance(DEADLINE_MS)
      return null
    })
    const { plugin } = auth({ url }, clock)
    for (let i = 0; i < 5; i++) {
      expect(await plugin.authenticate(authRequest(ALICE))).toMatchObject({ reasonCode: 0x88 })
    }
    expect(calls).toHaveLength(3)
    expect(metricsOf(plugin)['flockmq_plugin_circuit_open{plugin=webhook}']).toBe(1)
  })

  test('whenDown: remember reuses the last response, but only for the same credentials', async () => {
    const { url, close } = await webhook(() => ({ body: { result: 'accepted', permissions: 'all' } }))
    const { plugin } = auth({ url, whenDown: 'remember' })
    await plugin.authenticate(authRequest(ALICE))
    close()
    expect(await plugin.authenticate(authRequest(ALICE))).toMatchObject({ result: 'accepted' })
    const guess = authRequest({ ...ALICE, password: 'guess' })
    expect(await plugin.authenticate(guess)).toMatchObject({ reasonCode: 0x88 })
    // A webhook may identify clients by a token in a user property, or trust a listener.
    for (const other of [{ userProperties: [['token', 'guess']] as const }, { listener: 'other' }]) {
      const result = await plugin.authenticate(authRequest({ ...ALICE, ...other }))
      expect(result).toMatchObject({ reasonCode: 0x88 })
    }
  })
})

test("a deleted tenant's logins and decisions are forgotten, and its neighbour's stay", async () => {
  const { url, close } = await webhook(({ path, body }) => ({
    body: path === '/connect' ? { result: 'accepted', tenant: body.username } : { allowed: true },
  }))
  const { plugin } = auth({ url, checkUrl: url.replace('connect', 'check'), whenDown: 'remember' }, new ManualClock())
  const logIn = () => Promise.all(['acme', 'acme2'].map((username) => plugin.authenticate(authRequest({ username }))))
  const logins = await logIn()
  const publish = () =>
    Promise.all(logins.map((login) => login.result === 'accepted' && login.identity.permissions.publish('a', 0, false)))
  expect(await publish()).toEqual([true, true])
  close()
  plugin.forgetTenant('acme')
  expect(await publish()).toEqual([null, true])
  expect(await logIn()).toMatchObject([{ reasonCode: 0x88 }, { result: 'accepted' }])
})

test('a cached response never overrides a new one, even an invalid one', async () => {
  const known = { connect: true, check: true }
  const gone = { status: 404, text: 'who?' }
  const { url } = await webhook(({ path }) => {
    if (path === '/connect') return known.connect ? { body: { result: 'accepted' } } : gone
    return known.check ? { body: { allowed: true } } : gone
  })
  const clock = new ManualClock()
  const { plugin } = auth({ url, checkUrl: url.replace('connect', 'check'), whenDown: 'remember' }, clock)
  const result = await plugin.authenticate(authRequest(ALICE))
  if (result.result !== 'accepted') throw new Error(result.reason)
  const publish = () => result.identity.permissions.publish('a', 0, false)
  expect(await publish()).toBe(true)
  known.check = known.connect = false
  clock.advance(60_000)
  expect([await publish(), await plugin.authenticate(authRequest(ALICE))]).toMatchObject([
    null,
    { result: 'refused', reasonCode: 0x88 },
  ])
})

test('without permissions in the response, each topic is checked and the decision is cached', async () => {
  const clock = new ManualClock()
  const { url, calls } = await webhook(({ path, body }) =>
    path === '/connect' ? { body: { result: 'accepted' } } : { body: { allowed: body.topic === 'ok' } },
  )
  const { plugin } = auth({ url, checkUrl: url.replace('connect', 'check') }, clock)
  await plugin.start()
  const result = await plugin.authenticate(authRequest(ALICE))
  if (result.result !== 'accepted') throw new Error(result.reason)
  const { permissions } = result.identity
  expect(await permissions.publish('ok', 1, false)).toBe(true)
  expect(await permissions.subscribe('#', 1)).toBe(false)
  expect(calls.at(-1)!.body).toMatchObject({ action: 'subscribe', topic: '#', qos: 1, user: 'alice' })
  // Cached decisions are returned synchronously.
  expect([permissions.publish('ok', 1, false), permissions.subscribe('#', 1)]).toEqual([true, false])
  expect(calls).toHaveLength(3)
  clock.advance(5_000)
  expect(permissions.subscribe('#', 1)).toBeInstanceOf(Promise)
  const { generation } = plugin
  clock.advance(25_000)
  expect(plugin.generation).toBe(generation + 1)
  expect(permissions.publish('ok', 1, false)).toBeInstanceOf(Promise)
  expect(await permissions.replay!('t', null, 1)).toBe(false)
  expect(calls.find(({ body }) => body.stream === 't')!.body).toMatchObject({ action: 'subscribe', topic: '#' })
})

test('a 404 for one user does not block other logins', async () => {
  const accepted = { body: { result: 'accepted', permissions: 'all' } }
  const { url } = await webhook(({ body }) => (body.username === 'alice' ? accepted : { status: 404, text: 'who?' }))
  const { plugin, failures } = auth({ url })
  const results = []
  for (const username of ['x', 'x', 'x', 'x', 'alice']) {
    results.push((await plugin.authenticate(authRequest({ username, password: 'p' }))).result)
  }
  expect(results).toEqual(['refused', 'refused', 'refused', 'refused', 'accepted'])
  expect(failures).toEqual(Array(4).fill('the webhook returned status 404'))
})

test.each<[string, Answer]>([
  ['a reason code of MQTT 3', { body: { result: 'refused', reasonCode: 5 } }],
  ['a reason code as text', { body: { result: 'refused', reasonCode: '135' } }],
  ['ownsClientId as text', { body: { result: 'accepted', permissions: 'all', ownsClientId: 'no' } }],
  ['null attributes', { body: { result: 'accepted', permissions: 'all', attributes: null } }],
  ['an expiry that overflows', { body: { result: 'accepted', permissions: 'all', expiresInSeconds: 1e307 } }],
  ['an oversized response', { text: ' '.repeat(300_000) }],
])('an invalid response for one client does not block other logins: %s', async (_, odd) => {
  const accepted = { body: { result: 'accepted', permissions: 'all' } }
  const { url } = await webhook(({ body }) => (body.username === 'alice' ? accepted : odd))
  const { plugin, logger } = auth({ url })
  const events = new EventBus({ clock: systemClock, logger })
  const gate = new GuardedAuth(plugin, { clock: systemClock, logger, events, trusted: true, failuresMax: 3 })
  const results = []
  for (const username of ['x', 'x', 'x', 'x', 'alice']) {
    results.push((await gate.authenticate(authRequest({ username, password: 'p' }))).result)
  }
  expect(results).toEqual(['refused', 'refused', 'refused', 'refused', 'accepted'])
})

test('a webhook that fails for every user opens the circuit breaker', async () => {
  const { url, calls } = await webhook(() => ({ status: 502 }))
  const { plugin } = auth({ url })
  for (let i = 0; i < 8; i++) await plugin.authenticate(authRequest({ username: 'alice', password: 'p' }))
  expect(calls.length).toBeLessThan(8)
})

test('topic checks that time out do not block logins', async () => {
  const clock = new ManualClock()
  const { url, calls } = await webhook(({ path }) => (path === '/connect' ? { body: { result: 'accepted' } } : null))
  const { plugin } = auth({ url, checkUrl: url.replace('connect', 'check') }, clock)
  const result = await plugin.authenticate(authRequest(ALICE))
  if (result.result !== 'accepted') throw new Error(result.reason)
  const filters = Array.from({ length: 10 }, (_, i) => `f${i}`)
  const checks = Promise.all(filters.map((filter) => result.identity.permissions.subscribe(filter, 0)))
  await until(() => expect(calls.length).toBe(1 + filters.length))
  clock.advance(DEADLINE_MS)
  expect(await checks).not.toContain(true)
  expect(metricsOf(plugin)['flockmq_plugin_circuit_open{plugin=webhook-checks}']).toBe(1)
  expect(await plugin.authenticate(authRequest(ALICE))).toMatchObject({ result: 'accepted' })
})

describe("one user's failures do not lock out the others", () => {
  const ACCEPTED = { body: { result: 'accepted', permissions: 'all' } }
  const login = (plugin: Pick<HttpAuth, 'authenticate'>, username: string, clientId = 'c') =>
    plugin.authenticate(authRequest({ username, clientId, password: 'p' }))

  test.each([301, 302, 307, 408, 429, 500, 501])(
    'status %i is a temporary refusal that never opens the circuit',
    async (status) => {
      const { url, calls } = await webhook(({ body }) =>
        body.username === 'alice' ? ACCEPTED : { ...ACCEPTED, status, headers: { location: '/login' } },
      )
      const { plugin } = auth({ url })
      for (let i = 0; i < 5; i++) expect(await login(plugin, `user-${i}`)).toMatchObject({ reasonCode: 0x88 })
      expect(metricsOf(plugin)['flockmq_plugin_circuit_open{plugin=webhook}']).toBe(0)
      expect(await login(plugin, 'alice')).toMatchObject({ result: 'accepted' })
      expect(calls.map(({ path }) => path)).toEqual(Array(6).fill('/connect'))
    },
  )

  test.each([
    ['status 503', { status: 503 }],
    ['a timeout', null],
  ])('%s opens the circuit for that user only', async (_, answer) => {
    const clock = new ManualClock()
    const { url, calls } = await webhook(({ body }) => {
      if (body.username === 'alice') return ACCEPTED
      if (answer === null) clock.advance(DEADLINE_MS)
      return answer
    })
    const { plugin } = auth({ url }, clock)
    for (let i = 0; i < 6; i++) expect(await login(plugin, 'bob', `device-${i}`)).toMatchObject({ reasonCode: 0x88 })
    expect(calls).toHaveLength(3)
    expect(await login(plugin, 'alice')).toMatchObject({ result: 'accepted' })
  })

  test('an outage that hits different users opens the circuit for all', async () => {
    const { url, calls } = await webhook(() => ({ status: 503 }))
    const { plugin } = auth({ url }, new ManualClock())
    for (let i = 0; i < 6; i++) await login(plugin, `user-${i}`)
    expect(calls).toHaveLength(3)
  })

  test('Retry-After holds back that user until it has passed', async () => {
    const clock = new ManualClock()
    const { url, calls } = await webhook(() =>
      calls.length === 1 ? { status: 429, headers: { 'retry-after': '30' } } : ACCEPTED,
    )
    const { plugin } = auth({ url }, clock)
    expect(await login(plugin, 'bob')).toMatchObject({ reasonCode: 0x88 })
    clock.advance(29_000)
    expect([await login(plugin, 'bob'), await login(plugin, 'alice')]).toMatchObject([
      { reasonCode: 0x88 },
      { result: 'accepted' },
    ])
    expect(calls).toHaveLength(2)
    clock.advance(1_000)
    expect(await login(plugin, 'bob')).toMatchObject({ result: 'accepted' })
  })

  test('a cached login is reused after a 429, but not after a redirect', async () => {
    let answer: Answer = ACCEPTED
    const { plugin } = auth({ url: (await webhook(() => answer)).url, whenDown: 'remember' })
    await login(plugin, 'alice')
    answer = { status: 429 }
    expect(await login(plugin, 'alice')).toMatchObject({ result: 'accepted' })
    answer = { status: 302 }
    expect(await login(plugin, 'alice')).toMatchObject({ reasonCode: 0x88 })
  })

  test('the same applies to a plugin module that throws for one user', async () => {
    const authenticate: HttpAuth['authenticate'] = ({ username }) => {
      if (username === 'bob') throw new Error('no such row')
      return { result: 'refused', reasonCode: 0x86, reason: 'wrong password' }
    }
    const context = { clock: new ManualClock(), logger: recordingLogger() }
    const gate = new GuardedAuth(
      { name: 'mine', generation: 0, authenticate },
      { ...context, events: new EventBus(context), trusted: false },
    )
    for (let i = 0; i < 30; i++) expect(await login(gate, 'bob', `device-${i}`)).toMatchObject({ reasonCode: 0x88 })
    expect(await login(gate, 'alice')).toMatchObject({ reasonCode: 0x86 })
  })
})

describe("one tenant's failing logins block no other tenant's", () => {
  const accepted = { body: { result: 'accepted', tenant: 'b', permissions: 'all' } }

  async function setup(failure: Answer | null) {
    const { url, calls } = await webhook(({ body }) => (String(body.username).startsWith('a') ? failure : accepted))
    const clock = new ManualClock()
    const { plugin, logger } = auth({ url, callsMax: 8 }, clock)
    const guarded = new GuardedAuth(plugin, { clock, logger, events: new EventBus({ clock, logger }), trusted: true })
    const logIn = async (username: string) => (await guarded.authenticate(authRequest({ username }))).result
    return { calls, logIn }
  }

  test.each([
    ['its user names', 'a/', 'b/bob'],
    ['an earlier login', 'a-', 'bob'],
  ])('if the circuit opens for a tenant that is known from %s', async (_, prefix, other) => {
    const { calls, logIn } = await setup({ status: 503 })
    if (other === 'bob') await logIn(other)
    calls.length = 0
    for (let i = 0; i < 30; i++) expect(await logIn(`${prefix}${i}`)).toBe('refused')
    expect(await logIn(other)).toBe('accepted')
    expect(await logIn(`${prefix}30`)).toBe('refused')
    expect(calls).toHaveLength(3 + 1)
  })

  test('if its requests hang', async () => {
    const { calls, logIn } = await setup(null)
    for (let i = 0; i < 100; i++) void logIn(`a/${i}`)
    expect(await Promise.all(['b/1', 'b/2', 'b/3'].map(logIn))).toEqual(['accepted', 'accepted', 'accepted'])
    await until(() => expect(calls.length).toBe(7 + 3))
  })
})
