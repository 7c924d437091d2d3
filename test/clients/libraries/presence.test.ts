/** Presence as its users see it: through MQTT clients, a connector, the HTTP API, the command line and a backup. */
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import type { Result } from '../../../src/api-client/client.ts'
import { hashPassword } from '../../../src/auth/password.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { encodePresence, type PresenceState, presenceTopic } from '../../../src/domain/presence.ts'
import { type BackupRecord, encodeRecords } from '../../../src/features/backup/format/index.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { FORMAT, MESSAGE, QUEUED, recordsOf, SESSION } from '../../modules/features/backup/sample.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { hasMosquitto, Program } from './programs.ts'

type Page = Result<'GET /tenants/{tenant}/presence'>

const TOKEN = 'presence-test-token'
const PASSWORD = 'right'
const DAY_MS = 86_400_000
const TENANTS = ['default', 'shared', 'list', 'fleet', 'source', 'target']
const directory = mkdtempSync(join(tmpdir(), 'flockmq-presence-'))
let broker: TestBroker

beforeAll(async () => {
  const password = await hashPassword(PASSWORD)
  const users = TENANTS.flatMap((tenant) => ['device', 'backend'].map((name) => ({ name, tenant, password })))
  const rules = [
    { allow: 'both', user: 'backend', topics: ['$presence/#'] },
    { allow: 'both', topics: ['#'] },
  ]
  const file = join(directory, 'users.yml')
  writeFileSync(file, JSON.stringify({ users, acl: { default: 'deny', rules } }))
  broker = await startBroker({ set: ['plugins.auth=file', `plugins.authFile.path=${file}`, `api.token=${TOKEN}`] })
  for (const tenant of TENANTS) {
    await api('PUT', `/tenants/${tenant}/settings`, { settings: { presence: true } })
    await until('presence is on', async () => (await request('GET', `/tenants/${tenant}/presence`)).ok)
  }
})

afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

function request(method: string, path: string, body?: object, token = TOKEN): Promise<Response> {
  const isBytes = body instanceof Uint8Array
  const type = body && { 'content-type': isBytes ? 'application/octet-stream' : 'application/json' }
  const init = {
    method,
    headers: { authorization: `Bearer ${token}`, ...type },
    body: isBytes ? body : JSON.stringify(body),
  }
  return fetch(`${broker.api}/api/v1${path}`, init as RequestInit)
}

async function api<Body>(method: string, path: string, body?: object): Promise<Body> {
  const response = await request(method, path, body)
  if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`)
  return (await response.json()) as Body
}

const stateOf = (tenant: string, id: string) =>
  api<PresenceState>('GET', `/tenants/${tenant}/presence/${encodeURIComponent(id)}`)
const stateBecomes = (tenant: string, id: string, state: Partial<PresenceState>) =>
  until(async () => expect(await stateOf(tenant, id)).toMatchObject(state))
const cli = (...args: string[]) => runCli([...args, '--api', broker.api], { env: { FLOCKMQ_API_TOKEN: TOKEN } })

async function connect(username: string, clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const login = { username, clientId, password: PASSWORD, protocolVersion: 5, reconnectPeriod: 0 } as const
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { ...login, ...options })
  onTestFinished(() => client.endAsync(true))
  return client.on('error', () => {})
}

/** Subscribes, and returns the states as they arrive. */
async function watch(tenant: string, clientId: string, filter: string): Promise<PresenceState[]> {
  const states: PresenceState[] = []
  const client = await connect(`${tenant}/backend`, clientId)
  client.on('message', (_topic, payload) => states.push(JSON.parse(payload.toString())))
  await client.subscribeAsync(filter, { qos: 1 })
  return states
}

test('a subscriber sees each way of leaving with its reason, and nothing of a refused login', async () => {
  const states = await watch('default', 'watcher', '$presence/door')
  const last = () => states.at(-1)
  const ways: Record<string, (client: MqttClient) => unknown> = {
    'by-client': (client) => client.endAsync(),
    'connection-lost': (client) => client.stream.destroy(),
    kicked: () => api('DELETE', '/tenants/default/sessions/door'),
    banned: () => api('PUT', '/tenants/default/bans/client/door', {}),
  }
  for (const [reason, leave] of Object.entries(ways)) {
    const client = await connect('device', 'door', { protocolVersion: 4, clean: reason !== 'kicked' })
    await until(() => expect(last()).toMatchObject({ clientId: 'door', online: true, user: 'device' }))
    await expect(connect('device', 'door', { password: 'wrong' })).rejects.toMatchObject({ code: 0x86 })
    await leave(client)
    await until(() => expect(last()).toMatchObject({ online: false, reason }))
  }
  await expect(connect('device', 'door')).rejects.toMatchObject({ code: 0x8a })
  await expect(connect('device', 'never', { password: 'wrong' })).rejects.toMatchObject({ code: 0x86 })
  await connect('device', 'later')
  await stateBecomes('default', 'later', { online: true })

  const versions = states.map(({ version }) => version)
  expect(versions).toEqual(versions.toSorted((a, b) => a - b))
  expect(new Set(versions).size).toBe(8)
  expect(await stateOf('default', 'door')).toEqual(states.at(-1))
  expect((await request('GET', '/tenants/default/presence/never')).status).toBe(404)
})

test('reading needs a rule that names the topic, and no rule or API role allows writing', async () => {
  const device = await connect('device', 'nosy')
  for (const filter of ['$presence/#', '$share/g/$presence/+']) {
    await expect(device.subscribeAsync(filter)).rejects.toMatchObject({ packet: { granted: [0x87] } })
  }
  await stateBecomes('default', 'nosy', { online: true })
  const before = await stateOf('default', 'nosy')
  const backend = await connect('backend', 'forger')
  const topic = '$presence/nosy'
  await expect(backend.publishAsync(topic, '', { qos: 1, retain: true })).rejects.toMatchObject({ code: 0x87 })
  expect((await request('POST', '/tenants/default/publish', { topic, payload: 'x', retain: true })).ok).toBe(false)
  expect((await request('PUT', '/tenants/default/retained/message', { topic, payload: 'x' })).ok).toBe(false)
  await request('DELETE', `/tenants/default/retained/message?topic=${topic}`)
  await request('DELETE', '/tenants/default/retained?filter=$presence/%23')
  await request('POST', '/tenants/default/retained/expire', { olderThanSeconds: 0 })
  expect(await stateOf('default', 'nosy')).toEqual(before)
})

test.skipIf(!hasMosquitto && !process.env.CI)(
  'mosquitto_sub gets the retained state of each odd id at its own topic',
  async () => {
    const levels = {
      'a/b': 'a%2Fb',
      'a%2Fb': 'a%252Fb',
      '+': '%2B',
      '#': '%23',
      'line\n': 'line%0A',
      'a\tb\x1f': 'a%09b%1F',
      'del\x7f\x9f': 'del%7F%C2%9F',
      'non\ufdd0\uffff\u{1fffe}': 'non%EF%B7%90%EF%BF%BF%F0%9F%BF%BE',
      $SYS: '$SYS',
      'kü "x" 🐦': 'kü "x" 🐦',
    }
    for (const id of Object.keys(levels)) {
      await connect('device', id)
      await stateBecomes('default', id, { clientId: id, online: true })
    }
    const login = ['-h', '127.0.0.1', '-p', String(broker.port), '-u', 'backend', '-P', PASSWORD]
    const sub = new Program('mosquitto_sub', [...login, '-t', '$presence/+', '-q', '1', '-F', '%q %r %t %p'])
    onTestFinished(() => void sub.child.kill())
    for (const [id, level] of Object.entries(levels)) {
      const line = `1 1 $presence/${level} ${JSON.stringify(await stateOf('default', id))}`
      await until(() => expect(sub.lines).toContain(line))
    }
  },
)

test('shared subscriptions and a connector consume the states of their own tenant', async () => {
  const posted: PresenceState[] = []
  const endpoint = createServer(async (incoming, response) => {
    const { messages } = (await json(incoming)) as { messages: { payload: string }[] }
    posted.push(...messages.map(({ payload }) => JSON.parse(payload)))
    response.end()
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void endpoint.close().closeAllConnections())
  await once(endpoint, 'listening')
  const url = `http://127.0.0.1:${(endpoint.address() as AddressInfo).port}/`
  const definition = { type: 'http', url, out: [{ filter: '$presence/#' }] }
  await api('POST', '/tenants/shared/connectors', { name: 'hook', definition })
  await until(async () =>
    expect(await api('GET', '/tenants/shared/connectors/hook')).toMatchObject({ state: 'connected' }),
  )
  const group = (kind: string) =>
    Promise.all([1, 2].map((member) => watch('shared', `${kind}-${member}`, `$${kind}/g/$presence/#`)))
  const [plain, ordered] = [await group('share'), await group('oshare')]

  await connect('device', 'pump-elsewhere')
  const ids = Array.from({ length: 8 }, (_, i) => `pump-${i}`)
  const pumps = await Promise.all(ids.map((id) => connect('shared/device', id)))
  const seen = (states: PresenceState[], online: boolean) =>
    states
      .flatMap((state) => (state.online === online && state.clientId.startsWith('pump') ? [state.clientId] : []))
      .sort()
  for (const online of [true, false]) {
    for (const consumers of [plain, ordered, [posted]])
      await until(async () => expect(await seen(consumers.flat(), online)).toEqual(ids))
    await Promise.all(pumps.splice(0).map((pump) => pump.endAsync()))
  }
  for (const member of ordered) expect(seen(member, false)).toEqual(seen(member, true))
})

test('the API and the command line list states by page, state and prefix', async () => {
  const ids = ['a', 'm', 'm/1', 'm/2', 'm1', 'm2', 'm3', 'z']
  const offline = ['m/2', 'm2', 'z']
  for (const id of ids) {
    const client = await connect('list/device', id)
    if (offline.includes(id)) await client.endAsync()
    await stateBecomes('list', id, { online: !offline.includes(id) })
  }
  const pages = async (query: string) => {
    const found: string[][] = []
    for (let after: string | null = ''; after !== null;) {
      const page: Page = await api('GET', `/tenants/list/presence?${query}&after=${after}`)
      found.push(page.clients.map(({ clientId }) => clientId))
      after = page.next
    }
    return found
  }
  expect(await pages('limit=3')).toEqual([ids.slice(0, 3), ids.slice(3, 6), ids.slice(6)])
  expect(await pages('prefix=m&limit=3')).toEqual([ids.slice(1, 4), ids.slice(4, 7)])
  expect(await pages('prefix=m/')).toEqual([['m/1', 'm/2']])
  expect(await pages('prefix=b')).toEqual([[]])
  expect(await pages('prefix=%00')).toEqual([[]])
  expect(await pages('state=offline&limit=2')).toEqual([['m/2', 'm2'], ['z']])
  expect(await pages('state=online&prefix=m')).toEqual([['m', 'm/1', 'm1', 'm3']])

  const { next } = await api<Page>('GET', '/tenants/list/presence?limit=1')
  for (const other of ['default', 'target']) {
    expect((await request('GET', `/tenants/${other}/presence?after=${next}`)).status).toBe(400)
  }
  const { token } = await api<{ token: string }>('POST', '/tenants/list/tokens', { name: 'viewer', role: 'read' })
  const statusFor = async (path: string) => (await request('GET', path, undefined, token)).status
  await until(async () => expect(await statusFor('/tenants/list/presence/a')).toBe(200))
  expect(await statusFor('/tenants/default/presence')).toBe(403)

  const [list, one, off] = await Promise.all([
    cli('presence', '--tenant', 'list', '--offline', '--prefix', 'm', '--limit', '1'),
    cli('presence', 'show', 'm/1', '--tenant', 'list', '--json'),
    cli('presence', '--tenant', 'other'),
  ])
  expect(list.stdout).toMatch(/^m\/2 +offline +\w+ +device +by-client\nMore clients may follow.* --after [\w-]+\n$/m)
  expect(JSON.parse(one.stdout)).toEqual(await stateOf('list', 'm/1'))
  expect(off).toMatchObject({ code: 1, stderr: expect.stringContaining('Presence is off for tenant "other"') })
})

test('the API and the command line count and sort a fleet, and a pattern hides the other clients', async () => {
  const order = ['meter-2', 'counts', 'meter-3', 'meter-1']
  await connect('fleet/device', 'meter-4')
  for (const id of order) {
    await (await connect('fleet/device', id)).endAsync()
    await stateBecomes('fleet', id, { online: false })
  }
  const run = async (...args: string[]) => (await cli('presence', ...args, '--tenant', 'fleet')).stdout
  const idsOf = ({ clients }: Page) => clients.map(({ clientId }) => clientId)
  const [counts, prefixed, longest, recent] = await Promise.all([
    run('count'),
    run('count', '--prefix', 'meter-', '--json'),
    run('--sort', 'longest-offline', '--json'),
    run('--sort', 'recently-offline', '--prefix', 'meter-', '--limit', '2'),
  ])
  expect(counts).toMatch(/^ONLINE +OFFLINE\n1 +4\n/m)
  expect(JSON.parse(prefixed)).toMatchObject({ online: 1, offline: 3, scan: { quotaReached: false } })
  expect(idsOf(JSON.parse(longest))).toEqual(order)
  expect(recent).toMatch(/^meter-1 +offline +\w+ +device +by-client\nmeter-3 /m)
  const skew = '--import=data:text/javascript,globalThis.now=Date.now;Date.now=()=>now()+1e9'
  const env = { FLOCKMQ_API_TOKEN: TOKEN, NODE_OPTIONS: skew }
  const skewed = await runCli(['presence', '--tenant', 'fleet', '--api', broker.api], { env })
  expect(skewed.stdout).toMatch(/^meter-4 +online +\d+[ms]/m)
  const after = /--after (\S+)/.exec(recent)![1]
  const path = '/tenants/fleet/presence'
  expect(idsOf(await api('GET', `${path}?sort=recently-offline&after=${after}`))).toEqual(['counts', 'meter-2'])
  expect(Object.keys(await api('GET', path))).toEqual(['clients', 'next'])
  for (const query of [
    `longest-offline&after=${after}`,
    'longest-offline&after=x',
    'longest-offline&state=online',
    'x',
  ])
    expect((await request('GET', `${path}?sort=${query}`)).status, query).toBe(400)

  for (const presenceClientIds of [[''], ['x'.repeat(129)], Array(33).fill('x')])
    expect((await request('PUT', '/tenants/fleet/settings', { settings: { presenceClientIds } })).status).toBe(400)
  await api('PUT', '/tenants/fleet/settings', { settings: { presenceClientIds: 'pump,meter-*', retainTopicsMax: 4 } })
  expect(idsOf(await api('GET', path))).toEqual(['meter-1', 'meter-2', 'meter-3', 'meter-4'])
  expect(await run('count')).toMatch(/^1 +3\n(As of.*\n)?Clients may be missing/m)
  expect(await (await request('GET', `${path}/counts`)).text()).toContain('presenceClientIds')

  const mistyped = await cli('settings', 'set', 'fleet', 'presenceClientIds=meter-.*,pump/#,site.*')
  expect(mistyped.stderr.match(/"." in "\S+" matches only itself/g)).toEqual([
    '"." in "meter-.*" matches only itself',
    '"#" in "pump/#" matches only itself',
  ])
  expect(await run('count')).toMatch(/^0 +0\n/m)
  await api('PUT', '/tenants/fleet/settings', { settings: { presenceClientIds: 'meter-*' } })
  expect(await run('count')).toMatch(/^1 +3\n/m)
})

const restore = (records: BackupRecord[], query = '') =>
  api<Result<'POST /restore/{backup}'>>('POST', `/restore/presence?${query}`, encodeRecords(FORMAT, records))

test('a restore reports no client as online, keeps newer states, and lets versions rise', async () => {
  const [, , left] = await Promise.all(['gone', 'back', 'left'].map((id) => connect('source/device', id)))
  await left!.endAsync()
  for (const id of ['gone', 'back', 'left']) await stateBecomes('source', id, { online: id !== 'left' })
  const beforeMs = Date.now()
  const file = Buffer.from(await (await request('GET', '/tenants/source/backup')).arrayBuffer())
  const states = (await recordsOf([file])).filter((record) => record.type === 'retained')
  await connect('target/device', 'back')
  await stateBecomes('target', 'back', { online: true })
  const connected = await stateOf('target', 'back')

  const moved = states.map((record) => ({ ...record, tenant: 'target' as TenantId }))
  for (const query of ['dryRun=true', 'replace=true']) {
    const counts = { restored: { retained: 2 }, present: { retained: 1 } }
    expect(await restore(moved, query)).toMatchObject({ conflicts: 0, counts })
  }
  expect(await restore(states, 'replace=true')).toMatchObject({ conflicts: 0, counts: { present: { retained: 3 } } })
  expect(await stateOf('target', 'back')).toEqual(connected)
  expect(await stateOf('target', 'left')).toEqual(await stateOf('source', 'left'))
  const [original, restored] = [await stateOf('source', 'gone'), await stateOf('target', 'gone')]
  expect(original.online).toBe(true)
  expect(restored).toMatchObject({ online: false, reason: 'restored', version: original.version + 1 })
  expect(restored.timeMs).toBeGreaterThan(beforeMs - 1000)
  const stored = await api<{ expirySeconds: number }>('GET', '/tenants/target/retained/message?topic=$presence/gone')
  expect(stored.expirySeconds / 86_400).toBeCloseTo(7, 1)

  await connect('target/device', 'gone')
  await stateBecomes('target', 'gone', { online: true })
  expect((await stateOf('target', 'gone')).version).toBeGreaterThan(restored.version)
})

test('with presence off, the API, a backup and a restore treat the prefix as an ordinary one', async () => {
  const topic = '$presence/d'
  const payload = String(encodePresence({ clientId: 'd', online: true, version: 1, timeMs: 1, user: '' }))
  const path = '/tenants/off/retained/message'
  expect((await request('PUT', path, { topic, payload: 'x' })).ok).toBe(true)
  expect((await request('POST', '/tenants/off/publish', { topic, payload, qos: 1, retain: true })).ok).toBe(true)
  const file = Buffer.from(await (await request('GET', '/tenants/off/backup')).arrayBuffer())
  const records = (await recordsOf([file])).filter((record) => record.type === 'retained')
  expect((await request('DELETE', `${path}?topic=${topic}`)).ok).toBe(true)
  expect(await restore(records)).toMatchObject({ counts: { restored: { retained: 1 } } })
  expect(await api('GET', `${path}?topic=${topic}`)).toMatchObject({ payload })
})

test('a restore skips queued states, and states that are too old, from the future or malformed', async () => {
  const tenant = 'target' as TenantId
  const online = (clientId: string, connectedMs: number, timeMs = connectedMs) => {
    const version = connectedMs * 1024
    const payload = encodePresence({ clientId, online: true, version, timeMs, user: '' })
    return { ...MESSAGE, topic: presenceTopic(clientId), payload, qos: 1, timestamp: version } as const
  }
  const nowMs = Date.now()
  const retained = [
    online('steady', nowMs - 30 * DAY_MS, nowMs - DAY_MS),
    online('old', nowMs - 8 * DAY_MS),
    online('future', nowMs + DAY_MS),
    { ...MESSAGE, topic: '$presence/junk' },
  ]
  const report = await restore([
    { ...SESSION, tenant, disconnectedAtMs: null },
    { ...QUEUED, qos: 1, message: online('steady', nowMs - DAY_MS) },
    { ...QUEUED, sequence: 2 },
    ...retained.map((message) => ({ type: 'retained', tenant, message }) as const),
  ])
  expect(report).toMatchObject({
    conflicts: 0,
    counts: { restored: { retained: 1, queued: 1 }, expired: { retained: 1 }, skipped: { retained: 2, queued: 1 } },
  })
  expect(report.warnings).toHaveLength(3)
  expect(await stateOf(tenant, 'steady')).toMatchObject({ online: false, reason: 'restored' })
  expect(await api('GET', `/tenants/target/sessions/${SESSION.clientId}/messages`)).toMatchObject({
    messages: [{ message: { topic: MESSAGE.topic } }],
  })
})
