/** An operator's request does what its form or confirmation says, whatever has happened since that was shown. */
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { inConsoleWords } from '../../../src/console/wording.ts'
import { endOfStored } from '../../../src/features/stream/stream-end.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { apiOf } from '../features/rules/helpers.ts'

const TOKEN = 'admin-0123456789abcdef0123456789abcdef'
const allow = (topic: string) => [{ effect: 'allow', action: 'both', topics: [topic] }]
let broker: TestBroker
const request: ReturnType<typeof apiOf> = (...parts) => apiOf(broker.api, TOKEN)(...parts)
const call = async (method: string, path: string, sent?: unknown) => {
  const { status, body } = await request(method, `/tenants/acme${path}`, sent)
  expect(status, body.detail).toBe(200)
  return body
}
const publish = (topic: string) => call('POST', '/publish', { topic, payload: '{}', qos: 1 })

async function connect(clientId: string) {
  const login = { clientId, username: 'acme/anna', password: 'secret', clean: false, reconnectPeriod: 0 }
  const options = { ...login, protocolVersion: 5, properties: { sessionExpiryInterval: 600 } } as const
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, options)
  onTestFinished(() => client.endAsync(true))
  return client
}

beforeAll(async () => {
  broker = await startBroker({ set: [`api.token=${TOKEN}`, 'plugins.auth=builtin'] })
  await call('PUT', '/roles/jobs', { rules: allow('jobs/#') })
  await call('POST', '/users', { name: 'anna', password: 'secret', roles: ['jobs'] })
})
afterAll(() => broker?.stop())

const hook = (filter: string) => ({ definition: { type: 'http', url: 'http://127.0.0.1:1/', out: [{ filter }] } })

test.each([
  ['users', { passwordHash: null }, { disabled: true }, { disabled: false }],
  ['roles', null, { rules: allow('a') }, { rules: allow('b') }],
  ['streams', { filters: ['s'] }, { filters: ['a'] }, { filters: ['b'] }],
  ['connectors', hook('c'), hook('a'), hook('b')],
])('an update of %s with an outdated version changes nothing', async (kind, created, theirs, mine) => {
  const path = `/${kind}/one`
  const { version } = await (created === null
    ? call('PUT', path, { rules: [], version: 0 })
    : call('POST', `/${kind}`, { name: 'one', ...created }))
  expect((await call('GET', `/${kind}`))[kind]).toContainEqual(expect.objectContaining({ name: 'one', version }))
  const { version: currentVersion } = await call('PUT', path, { ...theirs, version })
  const refused = await request('PUT', `/tenants/acme${path}`, { ...mine, version })
  expect(refused).toMatchObject({ status: 409, body: { code: 'CONFLICT', currentVersion } })
  expect(await call('GET', path)).toMatchObject({ ...theirs, version: currentVersion })
  expect(await call('PUT', path, { ...mine, version: currentVersion })).toMatchObject(mine)
  await call('DELETE', path)
})

test('concurrent updates of different fields of a stream are both kept', async () => {
  await call('POST', '/streams', { name: 'both', filters: ['a'] })
  const changes = [{ filters: ['b'] }, { retentionMs: 30 * 86_400_000 }]
  await Promise.all(changes.map((change) => call('PUT', '/streams/both', change)))
  await until(async () => expect(await call('GET', '/streams/both')).toMatchObject(Object.assign({}, ...changes)))
})

test('the bans of a client are found, and one is replaced only on request', async () => {
  await call('PUT', '/bans/client/thief', { reason: 'Stolen', replace: false })
  await call('PUT', `/bans/address/${encodeURIComponent('192.0.2.0/24')}`, {})
  const again = await request('PUT', '/tenants/acme/bans/client/thief', { seconds: 3_600, replace: false })
  expect(again).toMatchObject({
    status: 409,
    body: { detail: 'The client "thief" is already banned permanently (Stolen)' },
  })
  const matching = async (query: string) => (await call('GET', `/matching-bans?${query}`)).bans
  const range = { value: '192.0.2.0/24' }
  expect(await matching('client=thief&user=x&address=192.0.2.7')).toMatchObject([{ expiresMs: null }, range])
  expect(await matching('address=::ffff:192.0.2.7')).toMatchObject([range])
  for (const address of ['unix', '2001:db8::1', '192.0.3.1'])
    expect(await matching(`client=x&address=${address}`)).toEqual([])
})

test('a backup of a tenant without data fails', async () => {
  for (const path of ['backup', 'backup/pages?usage=true']) {
    const { status, body } = await request('GET', `/tenants/Acme/${path}`)
    expect([status, body.detail]).toEqual([404, expect.stringContaining('tenant "Acme": nothing is stored')])
    const headers = { authorization: `Bearer ${TOKEN}` }
    expect(await (await fetch(`${broker.api}/api/v1/tenants/acme/${path}`, { headers })).text()).toContain('anna')
  }
})

test('a publish reports what the rules did, and a disabled rule keeps its counters', async () => {
  const noise = { name: 'noise', filter: 'noise', drop: true }
  await call('PUT', '/rules', { rules: [noise, { name: 'move', filter: 'old', set: { topic: 'new' } }] })
  expect(await publish('noise')).toMatchObject({ reasonCode: 16, note: 'Message rule "noise" dropped the message.' })
  expect(await publish('old')).toMatchObject({ note: 'The message rules moved the message to "new".' })
  expect(await publish('other')).not.toHaveProperty('note')
  const droppedAfter = async (change: object) => {
    await call('PUT', '/rules/noise', { ...noise, ...change })
    return (await call('GET', '/rules/noise')).counters.dropped
  }
  expect([await droppedAfter({ enabled: false }), await droppedAfter({}), await droppedAfter({ filter: 'x' })]).toEqual(
    [1, 1, 0],
  )
})

test('a forbidden subscription is refused online and offline, and a search by user finds the denials', async () => {
  const client = await connect('reader')
  const add = (filter: string) => request('POST', '/tenants/acme/sessions/reader/subscriptions', { filter, qos: 1 })
  expect((await add('secret')).status).toBe(403)
  await expect(client.subscribeAsync('secret')).rejects.toThrow()
  await expect(client.publishAsync('secret', '', { qos: 1 })).rejects.toThrow()
  await client.endAsync()
  await until(async () => expect(await call('GET', '/sessions/reader')).toMatchObject({ state: 'offline' }))
  for (const filter of ['secret', '$share/g/secret', '$stream/both/secret'])
    expect((await add(filter)).status, filter).toBe(403)
  expect((await add('jobs/mine')).status).toBe(200)
  const { events } = await call('GET', '/events?search=anna&problems=true')
  expect(events.map(({ type }: { type: string }) => type)).toEqual(
    expect.arrayContaining(['publish.denied', 'subscribe.denied']),
  )
})

test('a purge of a queue, a stream or dead letters deletes only what was counted', async () => {
  const client = await connect('worker')
  await client.subscribeAsync('jobs/all', { qos: 1 })
  await client.endAsync()
  await call('POST', '/streams', { name: 'jobs', filters: ['jobs/all'] })
  await call('PUT', '/rules/fail', { filter: 'bad', publish: { topic: 'out/{payload.id}' }, drop: true })
  const arrive = async (count: number) => {
    for (let i = 0; i < count; i++) await Promise.all([publish('jobs/all'), publish('bad')])
  }
  expect((await publish('bad')).note).toBe('Message rule "fail" failed, so the message is a dead letter.')
  await arrive(2)
  const [queue, letters] = [await call('GET', '/queues/worker'), await call('GET', '/rules/fail/dead-letters')]
  const to = endOfStored(await call('GET', '/streams/jobs'))!
  await until(() => expect(Date.now()).toBeGreaterThan(Date.parse(to) + 1))
  await arrive(4)
  expect(await call('POST', `/queues/worker/purge?upTo=${queue.purgeMark}`)).toEqual({ purged: 2 })
  expect(await call('POST', `/rules/fail/dead-letters/purge?upTo=${letters.purgeMark}`)).toEqual({ deleted: 3 })
  expect(await call('DELETE', `/streams/jobs/messages?filter=%23&to=${to}`)).toMatchObject({ purged: 2 })
  expect((await request('POST', '/tenants/acme/queues/worker/purge?upTo=9')).status).toBe(400)
  expect(await call('POST', '/queues/worker/purge?upTo=')).toEqual({ purged: 0 })
  expect(await call('POST', '/queues/worker/purge')).toEqual({ purged: 4 })
})

test('a stopped trace keeps its events, and records no more', async () => {
  const { id } = await call('POST', '/traces', { client: 'traced' })
  const client = await connect('traced')
  await client.publishAsync('jobs/before', '', { qos: 1 })
  expect((await call('GET', '/traces')).traces).toMatchObject([{ id, recording: true }])
  await call('POST', `/traces/${id}/stop`)
  await client.publishAsync('jobs/after', '', { qos: 1 })
  expect((await call('GET', '/traces')).traces).toMatchObject([{ id, recording: false }])
  const { events, next } = await call('GET', `/traces/${id}`)
  expect([
    JSON.stringify(events)
      .match(/jobs\/(before|after)/g)
      ?.at(-1),
    next,
  ]).toEqual(['jobs/before', null])
})

test("the console's wording of errors names no flag, command or query parameter", async () => {
  await call('PUT', '/roles/near', { limits: { networks: ['10.0.0.0/8'] } })
  await call('POST', '/users', { name: 'near', passwordHash: null, roles: ['near'] })
  await call('POST', '/connectors', { name: 'full', ...hook('full') })
  await publish('full')
  const upload = async (body: string) => {
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/octet-stream' }
    const response = await fetch(`${broker.api}/api/v1/tenants/acme/user-import`, { method: 'POST', headers, body })
    return { body: (await response.json()) as { detail: string } }
  }
  const refusals = [
    await request('POST', '/tenants/acme/users', { name: 'anna', passwordHash: null }),
    await request('POST', '/tenants/acme/connectors', { name: 'full', ...hook('a') }),
    await request('DELETE', '/tenants/acme/roles/jobs'),
    await request('DELETE', '/tenants/acme/roles/near'),
    await request('DELETE', '/tenants/acme/connectors/full'),
    await upload('name,password,colour\na,b,red\n'),
    await upload('name,password\nTotal,b\n'),
    await upload(`user_id,password_hash,salt\na,${'0'.repeat(64)},s\n`),
  ]
  for (const { body } of refusals) {
    expect(body.detail).toMatch(/--\w|flockmq/)
    expect(inConsoleWords(body.detail)).not.toMatch(/--\w|flockmq|=true/)
  }
})
