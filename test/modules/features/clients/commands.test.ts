import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { run } from '../../../../src/cli/index.ts'
import { startBroker, TEST_AUTH, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'

/** One in-process node that the CLI commands run against. */
let node: TestBroker
const clients: MqttClient[] = []

beforeAll(async () => {
  node = await startBroker({ set: [TEST_AUTH, 'node.name=n1', 'node.tags=big', 'tenants.booked.maximumQos=1'] })
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await node.stop()
})

async function connect(clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const given = { port: node.port, clientId, protocolVersion: 5, reconnectPeriod: 0, ...options } as const
  const client = await mqtt.connectAsync(given)
  client.on('error', () => {})
  clients.push(client)
  return client
}

const stored = { clean: false, properties: { sessionExpiryInterval: 600 } }

/** Runs a command and returns its output, preceded by the exit code and error if it fails. */
async function flockmq(...args: string[]): Promise<string> {
  const text = { out: '', err: '' }
  const keep = (stream: 'out' | 'err') => (chunk: unknown) => {
    text[stream] += String(chunk)
    return true
  }
  const spies = [
    vi.spyOn(process.stdout, 'write').mockImplementation(keep('out')),
    vi.spyOn(process.stderr, 'write').mockImplementation(keep('err')),
  ]
  const code = await run([...args, '--data', node.data])
  for (const spy of spies) spy.mockRestore()
  return code === 0 ? text.out : `${code} ${text.err}${text.out}`
}

const json = async (...args: string[]) => JSON.parse(await flockmq(...args, '--json'))

test('sessions: listed, shown, kicked, ended', async () => {
  const client = await connect('meter-1', stored)
  await client.subscribeAsync('a/#', { qos: 1 })
  await connect('meter-2')
  await connect('other')
  const list = await json('sessions', '--prefix', 'meter')
  expect(list).toMatchObject({ sessions: [{ client: 'meter-1' }, { client: 'meter-2' }], next: null, silent: [] })
  const page = await flockmq('sessions', '--online', '--limit', '1', '--after', 'meter-1')
  expect(page).toMatch(
    /^tenant default \(select another with --tenant\)\nCLIENT .*\nmeter-2 +online +\d+s +n1 .*\nMore sessions exist: use --after "meter-2" or .*\n$/,
  )
  expect(await flockmq('sessions', '--online', '--offline')).toBe('2 flockmq: Use --online or --offline, not both\n')

  const shown = await flockmq('sessions', 'show', 'meter-1')
  expect(shown).toMatch(/^client +meter-1\nstate +online for \d+s, on n1\n/)
  expect(shown).toMatch(/\nsession +persistent, expires 10m0s after disconnect\n/)
  expect(shown).toMatch(/\na\/# +1 +- +-\n$/)

  const gone = new Promise((resolve) => client.once('disconnect', resolve))
  expect(await flockmq('kick', 'meter-1', '--to', 'b2:1883', '--permanent')).toBe('meter-1: disconnected\n')
  expect(await gone).toMatchObject({ reasonCode: 0x9d, properties: { serverReference: 'b2:1883' } })
  expect(await flockmq('kick', 'meter-1')).toMatch(/^1 flockmq: Client "meter-1" is not connected/)
  expect(await json('sessions', 'end', 'meter-1')).toEqual({ client: 'meter-1', disconnected: false, removed: true })
  expect(await flockmq('sessions', 'show', 'meter-1')).toMatch(/^1 flockmq: There is no session of client "meter-1"/)
  await (await connect('idle', stored)).endAsync()
  // The node notices the disconnect slightly after the client does.
  while (!(await flockmq('sessions', 'show', 'idle')).includes('\nstate       offline')) {}
  expect(await flockmq('sessions', 'expire', '--idle', '3600')).toBe('ended 0 sessions\n')
  expect(await flockmq('sessions', 'expire', '--idle', '0')).toBe('ended 1 session\n')
})

test("a command's timeout is longer than the node's wait for a leaderless range", async () => {
  const timeout = vi.spyOn(AbortSignal, 'timeout')
  await flockmq('sessions')
  const [[msMax]] = timeout.mock.calls as [[number]]
  timeout.mockRestore()
  expect(msMax).toBeGreaterThan(10_000)
})

test('subs: added, listed, removed', async () => {
  await connect('reader')
  expect(await flockmq('subs', 'reader')).toBe('No subscriptions.\n')
  expect(await flockmq('subs', 'add', 'reader', 'news/+', '--qos', '1', '--no-retained')).toBe(
    'reader is subscribed to news/+ with QoS 1\n',
  )
  expect(await json('subs', 'reader')).toMatchObject({ subscriptions: [{ filter: 'news/+', qos: 1 }] })
  expect(await flockmq('subs', 'remove', 'reader', 'news/+')).toBe('reader is unsubscribed from news/+\n')
  expect(await flockmq('subs', 'remove', 'reader', 'news/+')).toMatch(/^1 flockmq: .* has not subscribed to "news\/\+"/)
  expect(await flockmq('subs', 'nobody')).toMatch(/^1 flockmq: There is no session/)
})

test('explain: shows the receivers of a topic and their queues', async () => {
  await (await connect('live')).subscribeAsync('e/+')
  const away = await connect('away', stored)
  await away.subscribeAsync('e/#', { qos: 1 })
  await away.endAsync()
  while (!(await flockmq('sessions', 'show', 'away')).includes('\nstate       offline')) {}
  await (await connect('publisher')).publishAsync('e/1', 'x', { qos: 1 })
  // Range leaders are gossiped about once a second.
  const explained = () => flockmq('explain', 'e/1')
  await until(async () => expect(await explained()).toMatch(/\ne\/# +away +offline +1 .* inbox-\d+ +n1\n/))
  expect((await explained()).split('\n')[2]).toMatch(/^e\/\+ +live +n1 /)
  expect(await flockmq('explain', 'e/+')).toMatch(/^1 flockmq: /)
})

test('trace: started, listed, read, stopped', async () => {
  const path = `${node.api}/api/v1/tenants/default/traces`
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"client":"traced"}' }
  const { id } = (await (await fetch(path, init)).json()) as { id: string }
  expect(await flockmq('traces')).toMatch(new RegExp(`\\n${id} +traced +- +- +in \\d`))
  const client = await connect('traced')
  const reading = flockmq('traces', 'read', id)
  await client.endAsync()
  process.emit('SIGINT')
  expect(await reading).toMatch(/^\S+Z {2}n1 {2}traced {2}client.connected {2}address="127.0.0.1" /m)
  expect(await flockmq('traces', 'end', id)).toBe('')
  expect(await flockmq('traces', 'read', id)).toMatch(/^1 flockmq: There is no trace/)
  expect(await flockmq('traces')).toBe('There are no traces.\n')
  expect(await flockmq('trace')).toBe('2 flockmq: Nothing to trace: give CLIENT, --topic or --address\n')
  // The trace expires and is deleted.
  expect(await flockmq('trace', '--topic', 'nothing', '--seconds', '1')).toBe('')
  expect(await json('traces')).toMatchObject({ traces: [] })
  for (const leave of [() => process.emit('SIGTERM'), () => process.stdout.emit('error', new Error('EPIPE'))]) {
    const listeners = process.listenerCount('SIGTERM')
    const tracing = flockmq('trace', '--topic', 'nothing')
    await until(async () => expect(await (await fetch(path)).json()).toMatchObject({ traces: [{}] }))
    // The handlers are installed before the trace exists, so no signal can leave it running.
    expect(process.listenerCount('SIGTERM')).toBeGreaterThan(listeners)
    leave()
    expect(await tracing).toBe('')
    expect(await json('traces')).toMatchObject({ traces: [] })
  }
})

test('top, tenants, members, services: show the busiest clients and the serving nodes', async () => {
  const client = await connect('busy')
  const publishing = setInterval(() => client.publish('b', 'x'.repeat(1_000)), 5)
  // A sample lasts one second, so a stall can leave it without traffic.
  const expected = /^TENANT .*\ndefault .*\n\nBUSY CLIENT .*\nbusy +default +n1 +[\d.]+ KiB\/s /
  await until(async () => expect(await flockmq('top')).toMatch(expected)).finally(() => clearInterval(publishing))
  expect(await flockmq('members', 'show', 'n1')).toMatch(
    /^n1 \([\w-]+\) has been alive for .*\n.*; tags big\n {2}serves +\d+ conn/,
  )
  expect(await flockmq('members', 'show', 'n9')).toMatch(/^1 flockmq: There is no node "n9"/)
  expect(await flockmq('tenants')).toMatch(
    /^TENANT +CONNECTIONS +STORED SESSIONS +RETAINED +SETTINGS +STATE\nbooked +0 +0 +0 +own +active\ndefault +\d+ +1 +0 +- +active\n$/,
  )
  expect(await flockmq('tenants', '--after', 'default')).toBe('There are no tenants.\n')
  expect(await flockmq('services')).toMatch(/\ninbox +n1 +serves .* big\n/)
})

test('traffic: rules are set, listed and removed', async () => {
  const none = 'There are no rules: any node serves any tenant.\n'
  expect(await flockmq('traffic')).toBe(none)
  expect(await flockmq('traffic', 'set', 'acme', '--tag', 'gold')).toMatch(
    /\nacme +gold +any +no node accepts clients\n$/,
  )
  expect(await json('traffic', 'set', '*', '--tag', 'gold', '--otherwise', 'any')).toMatchObject({
    prefix: '*',
    nodes: [],
  })
  expect(await json('traffic')).toMatchObject({ rules: [{ prefix: '*' }, { prefix: 'acme', otherwise: 'any' }] })
  expect(await flockmq('traffic', 'set', 'a/b', '--tag', 'gold')).toMatch(
    /^1 flockmq: "a\/b" is not a valid tenant prefix: /,
  )
  for (const prefix of ['*', 'acme']) expect(await flockmq('traffic', 'remove', prefix)).toBe('')
  expect(await flockmq('traffic')).toBe(none)
  expect(await flockmq('traffic', 'remove', 'acme')).toBe('1 flockmq: There is no traffic rule for "acme"\n')
})

test.each([
  ['persistentSubscriptionsMax', ''],
  ['sharedSubscriptionsMax', '$share/g/'],
])("subs: an offline session is held to its tenant's %s", async (setting, share) => {
  const tenant = ['--tenant', setting]
  await flockmq('settings', 'set', setting, `${setting}=1`)
  await (await connect('gone', { ...stored, username: `${setting}/u` })).endAsync()
  while (!(await flockmq('sessions', 'show', 'gone', ...tenant)).includes('\nstate       offline')) {}
  const add = (filter: string) => flockmq('subs', 'add', 'gone', share + filter, ...tenant)
  expect(await add('a')).toMatch(/^gone is subscribed/)
  expect(await add('b')).toMatch(/^1 flockmq: Cannot subscribe .*: quota exceeded/)
  expect(await add('a')).toMatch(/^gone is subscribed/)
  await flockmq('sessions', 'end', 'gone', ...tenant)
  await flockmq('settings', 'unset', setting, setting)
})

test('tenants: includes those with only stored data or settings', async () => {
  await (await connect('gone', { ...stored, username: 'x-away/u' })).endAsync()
  await flockmq('retained', 'set', 'a', '1', '--tenant', 'x-kept')
  await flockmq('settings', 'set', 'x-set', 'maximumQos=1')
  const none = { connections: 0, sessions: 0, retained: 0, configured: false, state: 'active' }
  await until(async () =>
    expect(await json('tenants', '--after', 'x', '--limit', '2')).toEqual({
      tenants: [
        { ...none, tenant: 'x-away', sessions: 1 },
        { ...none, tenant: 'x-kept', retained: 1 },
      ],
      next: 'x-kept',
      silent: [],
    }),
  )
  const rest = await json('tenants', '--after', 'x-kept')
  expect(rest).toEqual({ tenants: [{ ...none, tenant: 'x-set', configured: true }], next: null, silent: [] })
})
