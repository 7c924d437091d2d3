/** Streams as users see them: the command line, the HTTP API, and mosquitto's clients. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parse } from 'csv-parse/sync'
import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type { Result } from '../../../src/api-client/client.ts'
import { type Broker, startBroker } from '../../../src/index.ts'
import { hasMosquitto, Program } from '../../clients/libraries/programs.ts'
import { until } from '../../support/wait.ts'
import { runCli, spawnCli } from '../cli/run-cli.ts'

type Page = Result<'GET /tenants/{tenant}/streams/{name}/messages'>
type Readers = Result<'GET /tenants/{tenant}/streams/{name}/readers'>

const ADMIN = 'admin-7d20c9e41b5a83'
const TOKENS = {
  read: { token: 'read-41f7a09c3be652', role: 'read', tenant: 'roles' },
  publish: { token: 'publish-c85e13d7f0a4', role: 'publish', tenant: 'roles' },
  admin: { token: 'admin-0b93e6f2a7c41d', role: 'admin', tenant: 'roles' },
} as const
const directory = mkdtempSync(join(tmpdir(), 'flockmq-streams-'))
let broker: Broker
let port: string

beforeAll(async () => {
  const api = { token: ADMIN, tokens: TOKENS }
  broker = await startBroker({ node: { data: directory }, log: { level: 'error' }, api })
  port = new URL(broker.url).port
})

afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

function send(method: string, path: string, body?: object, token: string = ADMIN): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${broker.addresses.api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
}

async function get<Found>(tenant: string, path: string): Promise<Found> {
  return (await (await send('GET', `/tenants/${tenant}/streams/${path}`)).json()) as Found
}

async function connect(tenant: string, clientId?: string): Promise<MqttClient> {
  const session = clientId === undefined ? {} : { clientId, clean: false }
  const client = await connectAsync(`mqtt://127.0.0.1:${port}`, {
    username: `${tenant}/a`,
    reconnectPeriod: 0,
    ...session,
  })
  onTestFinished(() => client.endAsync(true))
  return client
}

/** Creates the stream `s` in a tenant, and records messages on `t/0`, `t/1` and `t/2` in turn. */
async function record(tenant: string, payloads: readonly (string | Buffer)[], partitions = 1): Promise<MqttClient> {
  const created = await send('POST', `/tenants/${tenant}/streams`, { name: 's', filters: ['t/#'], partitions })
  expect(await created.json()).toMatchObject({ state: 'recording', messages: 0 })
  const client = await connect(tenant)
  await Promise.all(payloads.map((payload, i) => client.publishAsync(`t/${i % 3}`, payload, { qos: 1 })))
  return client
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => String(i))
const apiFlags = () => ['--api', broker.addresses.api!]
const ENV = { env: { FLOCKMQ_API_TOKEN: ADMIN } }

async function cli(line: string): Promise<string> {
  const { code, stdout, stderr } = await runCli(['streams', ...line.split(' '), ...apiFlags()], ENV)
  return code === 0 ? stdout : `exit ${code}: ${stdout}${stderr}`
}

async function payloadsOf(line: string): Promise<string[]> {
  return (await cli(line))
    .trimEnd()
    .split('\n')
    .map((json) => JSON.parse(json).payload)
}

describe.skipIf(!hasMosquitto && !process.env.CI)('with mosquitto clients', () => {
  function mosquitto(name: 'pub' | 'sub', line: string): Program {
    const program = new Program(`mosquitto_${name}`, ['-h', '127.0.0.1', '-p', port, ...line.split(' ')])
    onTestFinished(() => void program.child.kill())
    return program
  }

  async function run(name: 'pub' | 'sub', line: string): Promise<string[]> {
    const program = mosquitto(name, line)
    expect(await program.end(), program.lines.join('\n')).toBe(0)
    return program.lines
  }

  test('a stream is created, replayed into live messages, and exported', async () => {
    expect(await cli('create telemetry --filter sensors/# --retention 7d')).toBe(
      'created stream telemetry of tenant default: it records sensors/# and keeps 7d\n',
    )
    await run('pub', '-V mqttv311 -q 1 -i oven -t sensors/kitchen/temperature -m 21.5')
    await run('pub', '-V mqttv5 -q 2 -t sensors/kitchen/humidity -m 60')
    await run('pub', '-V mqttv5 -q 2 -t sensors/garden/temperature -m -3 -D publish user-property unit C')
    const filter = '$stream/telemetry@-1h/sensors/+/temperature'
    const [old, modern] = ['mqttv311', 'mqttv5'].map((version) =>
      mosquitto('sub', `-V ${version} -q 1 -t ${filter} -F %t|%p|%P`),
    )
    await Promise.all([old!.line(/garden/), modern!.line(/garden/)])
    await run('pub', '-q 1 -i oven -t sensors/kitchen/temperature -m 22')
    const expected = [
      'sensors/kitchen/temperature|21.5|',
      'sensors/garden/temperature|-3|',
      'sensors/kitchen/temperature|22|',
    ]
    expect(await old!.matching(/sensors/, 3)).toEqual(expected)
    expect((await modern!.matching(/sensors/, 3))[1]).toMatch(/\|-3\|unit:C ts:\d{16}$/)

    const today = new Date(Date.now() - 3_600_000).toISOString().slice(0, 10)
    const csv = await cli(`read telemetry --filter sensors/kitchen/temperature --from ${today} --csv`)
    expect(parse(csv, { columns: true })).toMatchObject([
      { topic: 'sensors/kitchen/temperature', payload: '21.5', client_id: 'oven', offset: '0' },
      { topic: 'sensors/kitchen/temperature', payload: '22', client_id: 'oven', offset: '3' },
    ])
  })

  test('an MQTT 5 client can give the start as stream-offset', async () => {
    await record('offset', ['a', 'b'])
    const start = '-D subscribe user-property stream-offset earliest'
    expect(await run('sub', `-V mqttv5 -u offset/a -t $stream/s -C 2 ${start}`)).toEqual(['a', 'b'])
  })

  test('a persistent session resumes, and is listed with its lag while it is offline', async () => {
    const publisher = await record('resume', ['a', 'b'])
    const line = '-u resume/a -t $stream/s@earliest -q 1 -c -i archiver'
    const first = mosquitto('sub', line)
    await first.line(/b/)
    const readers = async () => (await get<Readers>('resume', 's/readers')).readers
    await until(async () =>
      expect(await readers()).toMatchObject([{ client: 'archiver', lagMessages: 0, lagMs: 0, missed: 0 }]),
    )
    first.child.kill('SIGINT')
    await until(async () => expect(await readers()).toMatchObject([{ node: null }]))
    for (const payload of ['c', 'd']) await publisher.publishAsync('t/0', payload, { qos: 1 })
    expect(await cli('readers s --tenant resume')).toMatch(/^archiver +offline +2 +\d+s +- +\$stream\/s@earliest$/m)
    expect(await run('sub', `${line} -C 2`)).toEqual(['c', 'd'])
  })
})

test.each([1, 4])(
  'a reader of %i partitions that resumes at its last ts + 1 gets each message once',
  async (partitions) => {
    const tenant = `ts${partitions}`
    const publisher = await record(tenant, numbers(1_500), partitions)
    const got: string[] = []
    let [sent, lastTs] = [1_500, 0]
    while (got.length < 1_700) {
      const reader = await connectAsync(`mqtt://127.0.0.1:${port}`, {
        username: `${tenant}/a`,
        protocolVersion: 5,
        reconnectPeriod: 0,
      })
      onTestFinished(() => reader.endAsync(true))
      const count = Math.min(1_700, got.length + (got.length < 1_300 ? 233 : 37))
      const full = new Promise<void>((resolve) =>
        reader.on('message', (_, payload, { properties }) => {
          if (got.length >= count) return
          lastTs = Number(properties!.userProperties!.ts)
          if (got.push(payload.toString()) === count) resolve()
        }),
      )
      const userProperties = { 'stream-offset': String(lastTs + 1) }
      await reader.subscribeAsync('$stream/s', { qos: 1, properties: { userProperties } })
      // The later messages arrive live, and the reader stops in the middle of each batch.
      for (; sent < Math.min(1_700, count + 10); sent++) publisher.publish(`t/${sent % 7}`, String(sent), { qos: 1 })
      await full
      await reader.endAsync(true)
    }
    expect(got.toSorted((a, b) => Number(a) - Number(b))).toEqual(numbers(1_700))
  },
)

test('flockmq sub replays a stream, and prints the cause of a refusal', async () => {
  await record('sub', ['a', 'b'])
  const sub = (filter: string) =>
    runCli(['sub', '--url', `mqtt://127.0.0.1:${port}`, '-u', 'sub/a', '-t', filter, '-C', '2'])
  const [replay, unknown, overApi] = await Promise.all([
    sub('$stream/s@earliest'),
    sub('$stream/nothing'),
    runCli(['sub', '-t', '$stream/s', '--tenant', 'sub', ...apiFlags()], ENV),
  ])
  expect(replay).toMatchObject({ code: 0, stdout: 'a\nb\n' })
  expect(unknown).toMatchObject({ code: 1, stderr: expect.stringMatching(/\(0x8f\): .*nothing/) })
  expect(overApi).toMatchObject({ code: 1, stderr: expect.stringContaining('needs an MQTT connection') })
})

test('read follows pages, takes the first or last messages, and ends when its pipe is closed', async () => {
  const all = numbers(2_400)
  await record('pages', all)
  const [whole, first, last] = await Promise.all([
    payloadsOf('read s --tenant pages'),
    payloadsOf('read s --tenant pages --limit 2 --filter t/1'),
    payloadsOf('read s --tenant pages --last 1001'),
  ])
  expect(whole).toEqual(all)
  expect(first).toEqual(['1', '4'])
  expect(last).toEqual(all.slice(-1_001))
  const reading = await spawnCli(['streams', 'read', 's', '--tenant', 'pages', ...apiFlags()], ENV)
  reading.child.stdout!.destroy()
  expect(await reading.finished).toMatchObject({ code: 0, stderr: '' })
})

test('CSV keeps numbers and JSON, defuses formulas, and encodes binary payloads', async () => {
  const cells = [
    ['-3.5', '-3.5'],
    ['{"a":[1,-2]}', '{"a":[1,-2]}'],
    ['=1+1', "'=1+1"],
    ['-1+A1', "'-1+A1"],
    ['a;@b\n =c', "a;'@b\n' =c"],
    ['', ''],
  ] as const
  await record('csv', [...cells.map(([payload]) => payload), Buffer.from([0, 1]), Buffer.from([255])])
  expect(parse(await cli('read s --tenant csv --csv'), { columns: true })).toMatchObject([
    ...cells.map(([, payload]) => ({ payload, encoding: 'utf8' })),
    { payload: 'AAE=', encoding: 'base64' },
    { payload: '/w==', encoding: 'base64' },
  ])
})

test('commands that delete messages need confirmation', async () => {
  await record('loss', Array(30).fill('x'.repeat(1_000)))
  const refused = await Promise.all(
    ['update s --max-size 10Ki', 'purge s --filter t/1', 'delete s'].map((line) => cli(`${line} --tenant loss`)),
  )
  for (const output of refused) expect(output).toMatch(/^exit 2: .*repeat the command with --yes/)
  expect(refused[0]).toMatch(/deletes the oldest messages of stream s: about 2\d messages/)
  expect(await get('loss', 's')).toMatchObject({ messages: 30, retentionBytes: 2 ** 50 })
  expect(await cli('update s --retention 7 --tenant loss --yes')).toMatch(/^exit 2: .*with a unit/)
  expect(await cli('update s --retention 1h --tenant loss')).toContain('keeps 1h\n')
  expect(await cli('update s --max-size 10Gi --tenant loss')).toContain('keeps 1h or 10.0 GiB\n')
  expect(await cli('update s --max-size 0 --tenant loss')).toContain('keeps 1h\n')
  expect(await cli('purge s --filter t/1 --tenant loss --yes')).toBe('purged 10 messages from stream s\n')
  const [list, shown] = await Promise.all([cli('list --tenant loss'), cli('show s --tenant loss')])
  expect(list).toMatch(/^s +recording +20 /m)
  expect(shown).toMatch(/^contents +20 messages/m)
  expect(await cli('delete s --tenant loss --yes')).toBe('deleted stream s of tenant loss\n')
  expect((await send('GET', '/tenants/loss/streams/s')).status).toBe(404)
})

test('readers are paged once each, whether connected or offline', async () => {
  const publisher = await record('fleet', [], 4)
  const names = numbers(7).map((i) => `device-${i}`)
  for (const [i, name] of names.entries()) {
    const client = await connect('fleet', name)
    await client.subscribeAsync(['$stream/s', '$stream/s/t/1', 'other'], { qos: 1 })
    if (i % 2 === 1) await client.endAsync()
  }
  const list = async () => {
    const found: string[] = []
    for (let after: string | null = ''; after !== null;) {
      const page: Readers = await get('fleet', `s/readers?limit=3&after=${after}`)
      found.push(...page.readers.map((each) => `${each.client} ${each.subscription} ${each.node !== null}`))
      after = page.next
    }
    return found
  }
  const expected = names.flatMap((name, i) =>
    ['$stream/s', '$stream/s/t/1'].map((filter) => `${name} ${filter} ${i % 2 === 0}`),
  )
  await until(async () => expect(await list()).toEqual(expected))
  for (const topic of ['t/0', 't/1', 't/2']) await publisher.publishAsync(topic, 'x', { qos: 1 })
  const { readers } = await get<Readers>('fleet', 's/readers')
  expect(readers.find(({ node }) => node === null)).toMatchObject({ lagMessages: 3, missed: null })
})

test('bad input is refused with its cause, and deletes nothing', async () => {
  await record('bad', ['a'])
  const cases = [
    ['DELETE', 's/messages', 400, '"filter" is required'],
    ['DELETE', 's/messages?filter=', 400, 'Invalid filter'],
    ['DELETE', 's/messages?filter=%23&to=', 400, 'Invalid "to" time'],
    ['DELETE', 's/messages?filter=%23&after=x', 400, 'cursor'],
    ['GET', 's/messages?from=yesterday', 400, 'Invalid "from" time'],
    ['GET', 's/messages?from=-1h&to=-2h', 400, 'is after'],
    ['GET', 's/messages?after=x', 400, 'cursor'],
    ['GET', 'other/messages', 404, 'no stream named "other"'],
  ] as const
  for (const [method, path, status, cause] of cases) {
    const problem = await (await send(method, `/tenants/bad/streams/${path}`)).json()
    expect(problem, path).toMatchObject({ status, detail: expect.stringContaining(cause) })
  }
  expect((await send('POST', '/tenants/bad/streams', { name: 's', filters: ['u'] })).status).toBe(409)
  expect((await get<Page>('bad', 's/messages')).messages).toMatchObject([{ payload: 'a' }])
})

test("a tenant's tokens reach only its streams, according to their role, and changes are audited", async () => {
  await record('roles', ['a'])
  const statuses = (method: string, path: string, body?: object) =>
    Promise.all(Object.values(TOKENS).map(async ({ token }) => (await send(method, path, body, token)).status))
  const base = '/tenants/roles/streams'
  expect(await statuses('GET', `${base}/s/readers`)).toEqual([200, 200, 200])
  expect(await statuses('GET', `${base}/s/messages`)).toEqual([403, 200, 200])
  expect(await statuses('DELETE', `${base}/s/messages?filter=t/0`)).toEqual([403, 403, 200])
  expect(await statuses('POST', base, { name: 'own', filters: ['u'] })).toEqual([403, 403, 200])
  expect(await statuses('GET', '/streams')).toEqual([403, 403, 403])
  expect(await statuses('GET', '/tenants/default/streams')).toEqual([403, 403, 403])
  await until(async () => expect(await (await send('GET', '/tenants/roles/audit')).text()).toContain('t/0'))
})

test("a message from a connector's inbound rule is recorded", async () => {
  const remote = await connect('bridged')
  const data = mkdtempSync(join(tmpdir(), 'flockmq-streams-'))
  const rules = [{ filter: 'in/#', localPrefix: 'here/' }]
  const edge = await startBroker({
    node: { data },
    log: { level: 'error' },
    api: { token: ADMIN },
    streams: { s: { filters: ['here/#'] } },
    connectors: { down: { type: 'mqtt', url: `mqtt://127.0.0.1:${port}`, username: 'bridged/edge', in: rules } },
  })
  onTestFinished(async () => {
    await edge.stop()
    rmSync(data, { recursive: true })
  })
  const recorded = async () => {
    // The connector may not have subscribed yet.
    await remote.publishAsync('in/a', 'inbound', { qos: 1 })
    const url = `${edge.addresses.api}/api/v1/tenants/default/streams/s/messages`
    const page = (await (await fetch(url, { headers: { authorization: `Bearer ${ADMIN}` } })).json()) as Page
    return page.messages[0]
  }
  await until(async () => expect(await recorded()).toMatchObject({ topic: 'here/in/a', payload: 'inbound' }))
})
