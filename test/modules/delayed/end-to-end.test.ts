/** Delayed publish as users see it: mqtt.js, the HTTP API, the command line, and a backup into a second broker. */
import { deepStrictEqual } from 'node:assert'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Result } from '../../../src/api-client/client.ts'
import { type Broker, startBroker } from '../../../src/index.ts'
import { until } from '../../support/wait.ts'
import { runCli } from '../cli/run-cli.ts'
import { bytesOf, HEADER, recordsOf } from '../features/backup/sample.ts'

type Page = Result<'GET /tenants/{tenant}/delayed'>

const ADMIN = 'admin-5c1e07b2a94f3d'
const READER = 'reader-8e40d1c7b6a25f'
const directory = mkdtempSync(join(tmpdir(), 'flockmq-delayed-'))
const clients: MqttClient[] = []
let broker: Broker
let second: Broker

function start(name: string): Promise<Broker> {
  const tokens = { reader: { token: READER, role: 'read', tenant: 'roles' } } as const
  return startBroker({ node: { data: join(directory, name) }, log: { level: 'error' }, api: { token: ADMIN, tokens } })
}

beforeAll(async () => {
  ;[broker, second] = await Promise.all([start('first'), start('second')])
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await Promise.all([broker.stop(), second.stop()])
  rmSync(directory, { recursive: true })
})

async function connect(tenant: string, protocolVersion: 4 | 5 = 5, to = broker) {
  const url = `mqtt://127.0.0.1:${new URL(to.url).port}`
  const client = await connectAsync(url, { username: `${tenant}/alice`, protocolVersion, reconnectPeriod: 0 })
  const received: (IPublishPacket & { atMs: number })[] = []
  client.on('message', (_topic, _payload, packet) => received.push({ ...packet, atMs: Date.now() }))
  clients.push(client)
  await client.subscribeAsync('#', { qos: 2 })
  return { client, received }
}

function send(method: string, path: string, token = ADMIN, to = broker): Promise<Response> {
  return fetch(`${to.addresses.api}/api/v1${path}`, { method, headers: { authorization: `Bearer ${token}` } })
}

async function list(tenant: string, query = '', from = broker): Promise<Page> {
  return (await (await send('GET', `/tenants/${tenant}/delayed?${query}`, ADMIN, from)).json()) as Page
}

const topicsOf = ({ messages }: { messages: readonly { topic: string }[] }) => messages.map(({ topic }) => topic)

async function cli(args: string[], to = broker): Promise<string> {
  const { code, stdout, stderr } = await runCli([...args, '--api', to.addresses.api!], {
    env: { FLOCKMQ_API_TOKEN: ADMIN },
  })
  return code === 0 ? stdout : `exit ${code}: ${stderr}`
}

test('a message arrives when it is due, with its properties', async () => {
  const [{ client, received }, old] = await Promise.all([connect('due'), connect('due', 4)])
  const sentMs = Date.now()
  const properties = { contentType: 'text/plain', userProperties: { room: 'kitchen' } }
  await client.publishAsync('$delayed/3600/lamps/later', '', { qos: 1 })
  await client.publishAsync('$delayed/1/lamps/1', 'off', { qos: 2, properties })
  await old.client.publishAsync('$delayed/2/lamps/2', 'on', { qos: 1 })
  await until(() => expect(received).toHaveLength(2))
  expect(received).toMatchObject([
    { topic: 'lamps/1', payload: Buffer.from('off'), qos: 2, properties },
    { topic: 'lamps/2', qos: 1 },
  ])
  expect(received.map(({ atMs }, at) => atMs - sentMs >= (at + 1) * 1000 - 1)).toEqual([true, true])
  await until(async () => expect(topicsOf(await list('due'))).toEqual(['lamps/later']))
  await expect(client.publishAsync('$delayed/soon/lamps/1', '', { qos: 1 })).rejects.toMatchObject({ code: 0x90 })
})

test('the command line lists, shows and cancels messages', async () => {
  const { client } = await connect('cli')
  for (const [at, topic] of ['a/1', 'a/2', 'b/\u202e', 'c'].entries()) {
    await client.publishAsync(`$delayed/${3600 + at}/${topic}`, `payload ${at}`, {
      qos: 1,
      properties: { messageExpiryInterval: 5 },
    })
  }
  const first = await list('cli', 'limit=3')
  expect(topicsOf(await list('cli', `after=${first.next}`))).toEqual(['c'])
  expect(first.messages[0]).toMatchObject({ topic: 'a/1', bytes: 9, user: 'alice', expirySeconds: 5 })
  const { id } = first.messages[0]!
  const delayed = (...args: string[]) => cli(['delayed', ...args, '--tenant', 'cli'])
  const [table, shown, neither] = await Promise.all([delayed('list'), delayed('show', id), delayed('cancel')])
  expect(table).toMatch(new RegExp(`^${id} +in \\S+ .*a/1`, 'm'))
  expect(table).toContain('4 of 100000 messages')
  expect(table).not.toContain('\u202e')
  expect(shown).toMatch(/topic +a\/1\n.*\n\npayload 0\n$/s)
  expect(neither).toMatch(/^exit 2: .*either the id/)
  expect(await delayed('cancel', id)).toBe('cancelled 1 delayed message\n')
  expect((await send('DELETE', `/tenants/cli/delayed/${id}`)).status).toBe(404)
  expect(await delayed('cancel', '--topic', '+/+')).toBe('cancelled 2 delayed messages\n')
  expect(topicsOf(await list('cli'))).toEqual(['c'])
})

test('roles and tenants are enforced, bad input is refused, and a cancellation is audited', async () => {
  const { client } = await connect('roles')
  await client.publishAsync('$delayed/3600/door', 'secret-code', { qos: 1 })
  const { id } = (await list('roles')).messages[0]!
  const listed = await (await send('GET', '/tenants/roles/delayed', READER)).text()
  expect(listed).toContain(id)
  expect(listed).not.toContain('secret-code')
  const cases: [method: string, path: string, token: string, status: number][] = [
    ['GET', 'roles/delayed-usage', READER, 200],
    ['GET', `roles/delayed/${id}`, READER, 403],
    ['DELETE', `roles/delayed/${id}`, READER, 403],
    ['DELETE', 'roles/delayed?filter=%23', READER, 403],
    ['GET', 'other/delayed', READER, 403],
    ['GET', `other/delayed/${id}`, ADMIN, 404],
    ['DELETE', `other/delayed/${id}`, ADMIN, 404],
    ['DELETE', 'other/delayed?filter=%23', ADMIN, 200],
    ['DELETE', 'roles/delayed', ADMIN, 400],
    ['DELETE', 'roles/delayed?filter=', ADMIN, 400],
    ['GET', 'roles/delayed?filter=a/%23/b', ADMIN, 400],
    ['GET', 'roles/delayed?after=x', ADMIN, 400],
    ['GET', 'roles/delayed/x', ADMIN, 400],
    ['DELETE', `roles/delayed/${id}`, ADMIN, 200],
  ]
  for (const [method, path, token, status] of cases) {
    expect((await send(method, `/tenants/${path}`, token)).status, `${method} ${path}`).toBe(status)
  }
  await until(async () => {
    const { entries } = (await (await send('GET', '/tenants/roles/audit')).json()) as { entries: object[] }
    expect(entries).toContainEqual(expect.objectContaining({ target: { id }, outcome: 'ok' }))
  })
})

test('a backup moves pending messages to another broker, and a second restore adds nothing', async () => {
  const { client } = await connect('moved')
  // The payloads fill several pages of the backup, and several batches of the restore.
  const publish = (at: number) => client.publishAsync(`$delayed/3600/m/${at}`, Buffer.alloc(30_000, at), { qos: 1 })
  await Promise.all(Array.from({ length: 100 }, (_, at) => publish(at)))
  const file = join(directory, 'moved.backup')
  expect(await cli(['backup', file, '--tenant', 'moved'])).toMatch(/^delayed messages +100$/m)
  const restore = async (...args: string[]) =>
    JSON.parse(await cli(['restore', file, '--json', ...args], second)).counts
  expect((await restore('--dry-run')).restored.delayed).toBe(100)
  expect((await list('moved', '', second)).messages).toEqual([])
  expect((await restore('--tenant', 'moved')).restored.delayed).toBe(100)
  expect(await restore()).toMatchObject({ restored: { delayed: 0 }, present: { delayed: 100 } })
  const copy = await send('GET', '/backup', ADMIN, second)
  // `toEqual` would take seconds, because it compares buffers byte by byte.
  deepStrictEqual(await recordsOf([Buffer.from(await copy.arrayBuffer())]), await recordsOf([readFileSync(file)]))
})

test('a restore keeps overdue messages as dead letters, unless it is asked to publish them', async () => {
  const [{ client, received }, target] = await Promise.all([connect('overdue'), connect('overdue', 5, second)])
  // Repeat this if the message was published before the backup could read it.
  const records = await until(async () => {
    await client.publishAsync('$delayed/1/alarm', 'ring', { qos: 2 })
    const backup = await send('GET', '/tenants/overdue/backup')
    const found = await recordsOf([Buffer.from(await backup.arrayBuffer())])
    expect(found).toHaveLength(1)
    return found
  })
  await until(() => expect(received).not.toEqual([]))
  const file = join(directory, 'overdue.backup')
  writeFileSync(file, await bytesOf(records, { ...HEADER, id: 'overdue' }))
  const deadLetters = (...args: string[]) => cli(['delayed', 'dead-letters', ...args, '--tenant', 'overdue'], second)
  const listed = async () => JSON.parse(await deadLetters('list', '--json')).deadLetters
  await cli(['restore', file, '--dry-run'], second)
  expect(await listed()).toEqual([])
  expect(await cli(['restore', file], second)).toMatch(/^delayed messages +0 +0 +0 +0 +1$.*dead-letters retry/ms)
  await cli(['restore', file], second)
  expect(await listed()).toMatchObject([{ reason: 'overdue', message: { topic: 'alarm', payload: 'ring', qos: 2 } }])
  expect(target.received).toEqual([])
  await deadLetters('retry', '--all')
  await until(() => expect(target.received.splice(0)).toMatchObject([{ topic: 'alarm', qos: 2 }]))
  expect(await listed()).toEqual([])
  expect(await cli(['restore', file, '--publish-overdue'], second)).toMatch(/^delayed messages +1 /m)
  await until(() => expect(target.received).toMatchObject([{ topic: 'alarm', qos: 2 }]))
})

test('a message whose topic has become reserved is a dead letter', async () => {
  const { client } = await connect('reserved')
  const deadLetters = (...args: string[]) => cli(['delayed', 'dead-letters', ...args, '--tenant', 'reserved'])
  const listed = async () => JSON.parse(await deadLetters('list', '--json')).deadLetters
  const reserve = (sparkplugAware: boolean) =>
    fetch(`${broker.addresses.api}/api/v1/tenants/reserved/settings`, {
      method: 'PUT',
      headers: { authorization: `Bearer ${ADMIN}`, 'content-type': 'application/json' },
      body: JSON.stringify({ settings: { sparkplugAware } }),
    })
  // Repeat this if the message was due before the setting had changed.
  await until(async () => {
    await reserve(false)
    await client.publishAsync('$delayed/1/$sparkplug/certificates/a', 'x', { qos: 1 })
    await reserve(true)
    await until(async () => expect((await list('reserved')).messages).toEqual([]))
    expect(await listed()).toMatchObject([{ reason: 'unpublishable' }])
  })
  await deadLetters('delete', '1')
  expect(await listed()).toEqual([])
})

test("a due message for which a rule fails is that rule's dead letter, and a backup keeps what its retry skips", async () => {
  const [{ client, received }, target] = await Promise.all([connect('split'), connect('split', 5, second)])
  const apply = (topic: string, to: Broker) => {
    const file = join(directory, 'split.json')
    writeFileSync(
      file,
      JSON.stringify([
        { name: 'r', filter: 'in', forEach: 'payload', publish: { topic, payload: 'item' }, drop: true },
      ]),
    )
    return cli(['rules', 'apply', file, '--tenant', 'split'], to)
  }
  await apply('out/{item.id}', broker)
  const items = [...Array.from({ length: 1_000 }, (_, id) => ({ id })), {}]
  await client.publishAsync('$delayed/0/in', JSON.stringify(items), { qos: 1 })
  await until(async () => expect([received.length, (await list('split')).messages]).toEqual([1_000, []]))
  const file = join(directory, 'split.backup')
  await cli(['backup', file, '--tenant', 'split'])
  await cli(['restore', file], second)
  await apply("out/{item.?id.orValue('none')}", second)
  expect(await cli(['rules', 'dead-letters', 'retry', 'r', '--all', '--tenant', 'split'], second)).toMatch(
    /^retried 1 /,
  )
  await until(() => expect(topicsOf({ messages: target.received })).toContain('out/none'))
  expect(target.received).toHaveLength(1)
})
