/** Shared groups on four running nodes: how operators see a divided queue, and members that may not receive a message. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { type Broker, startBroker } from '../../../src/index.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { recordsOf } from '../../modules/features/backup/sample.ts'
import { until } from '../../support/wait.ts'

const TOKEN = 'admin-5c1f0e7a9d2b48'
const ACL = {
  partialSubscriptions: 'filter',
  rules: [
    { deny: 'subscribe', topics: ['jobs/nobody'] },
    { deny: 'subscribe', user: 'junior', topics: ['jobs/secret'] },
    { allow: 'both', topics: ['#'] },
  ],
} as const

const nodes: Broker[] = []
const clients: MqttClient[] = []
const directory = mkdtempSync(join(tmpdir(), 'flockmq-groups-'))
const users = join(directory, 'users.yml')
writeFileSync(users, JSON.stringify({ users: [], acl: ACL }))

function startNode(name: string, seeds: string[]): Promise<Broker> {
  return startBroker({
    node: { name },
    cluster: { seeds },
    api: { token: TOKEN },
    plugins: { auth: 'file', authFile: { path: users, guests: 'unlisted' } },
    log: { level: 'error' },
  })
}

function send(method: string, path: string, body?: object, node = nodes[0]!): Promise<Response> {
  const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${node.addresses.api}${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
}

async function api(method: string, path: string, body?: object) {
  const response = await send(method, `/api/v1${path}`, body)
  const text = await response.text()
  expect(response.status, text).toBe(200)
  return JSON.parse(text)
}

async function cli(node: Broker, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli([...args, '--api', node.addresses.api!], {
    env: { FLOCKMQ_API_TOKEN: TOKEN },
  })
  expect(code, stderr).toBe(0)
  return stdout
}

async function connect(node: Broker, options: IClientOptions, got: string[] = []): Promise<MqttClient> {
  const client = mqtt.connect(node.url, { reconnectPeriod: 0, ...options })
  client.on('message', (topic, payload) => got.push(`${topic} ${String(payload).trimEnd()}`))
  clients.push(client)
  await new Promise((resolve, reject) => client.once('connect', resolve).once('error', reject))
  return client
}

beforeAll(async () => {
  const first = await startNode('n1', [])
  const others = ['n2', 'n3', 'n4'].map((name) => startNode(name, [first.addresses.cluster!]))
  nodes.push(first, ...(await Promise.all(others)))
  // QoS 0 messages for a node that gossip has not announced yet are dropped.
  await until(async () => {
    for (const node of nodes) {
      const response = await send('GET', '/api/v1/members', undefined, node)
      expect(await response.json()).toMatchObject({ members: nodes.map(() => ({ state: 'alive' })) })
    }
  })
})

afterEach(() => Promise.all(clients.splice(0).map((client) => client.endAsync(true))))

afterAll(async () => {
  await Promise.all(nodes.map((node) => node.stop()))
  rmSync(directory, { recursive: true })
})

describe.each(['$share', '$oshare'])('%s', (prefix) => {
  test.each([true, false])('passes a message on to a member that may receive it (clean: %s)', async (clean) => {
    const filter = `${prefix}/g-${clean}/jobs/#`
    const [juniors, senior]: [string[], string[]] = [[], []]
    for (const at of [0, 0, 1, 2, 3]) {
      const options = { clientId: `${filter} ${clients.length}`.replace(/\W/g, ''), clean }
      const isSenior = clients.length === 4
      const member = await connect(
        nodes[at]!,
        { ...options, username: isSenior ? 'senior' : 'junior' },
        isSenior ? senior : juniors,
      )
      await member.subscribeAsync(filter, { qos: 2 })
    }
    const members = [...clients]
    const sent: string[] = []
    for (const [at, node] of nodes.entries()) {
      const publisher = await connect(node, { clientId: `publisher${at}` })
      for (const qos of [0, 0, 1, 1, 2, 2] as const) {
        await publisher.publishAsync('jobs/nobody', 'dropped', { qos })
        await publisher.publishAsync('jobs/secret', String(sent.length), { qos })
        sent.push(`jobs/secret ${sent.length}`)
      }
    }
    await until(() => expect(senior.toSorted()).toEqual(sent.toSorted()))
    expect(juniors).toEqual([])
    await until(async () => {
      expect(await api('GET', `/tenants/default/queues/${encodeURIComponent(filter)}`)).toMatchObject({ messages: 0 })
    })
    for (const member of members) await member.unsubscribeAsync(filter)
  })

  test('keeps a message for an offline member that may receive it', async () => {
    const filter = `${prefix}/offline/jobs/#`
    const options = { clientId: `senior${prefix.length}`, username: 'senior', clean: false }
    const senior = await connect(nodes[0]!, options)
    await senior.subscribeAsync(filter, { qos: 1 })
    await senior.endAsync()
    const [juniors, later]: [string[], string[]] = [[], []]
    const junior = await connect(nodes[1]!, { username: 'junior' }, juniors)
    await junior.subscribeAsync(filter, { qos: 1 })
    for (const topic of ['jobs/secret', 'jobs/open']) await nodes[2]!.publish(topic, 'x', { qos: 1 })
    await until(() => expect(juniors).toEqual(['jobs/open x']))
    const returned = await connect(nodes[3]!, options, later)
    await until(() => expect(later).toEqual(['jobs/secret x']))
    await returned.unsubscribeAsync(filter)
  })
})

test('operators see one queue, and its backup restores in order', { tags: 'long' }, async () => {
  const name = '$oshare/fleet/meters/#'
  const path = `/tenants/default/queues/${encodeURIComponent(name)}`
  const member = await connect(nodes[1]!, { clientId: 'billing', clean: false })
  await member.subscribeAsync(name, { qos: 1 })
  await member.endAsync()
  await api('PUT', '/tenants/default/settings', { settings: { groupOrderKeys: ['fleet:topic'] } })
  await cli(nodes[0]!, 'balancers', 'set', 'spreadLoad', '1')
  const topics = Array.from({ length: 8 }, (_, i) => `meters/${i}`)
  const sent: string[] = []
  const publish = async (bytes: number) => {
    const number = sent.length / topics.length
    await Promise.all(topics.map((topic) => nodes[2]!.publish(topic, String(number).padEnd(bytes), { qos: 1 })))
    sent.push(...topics.map((topic) => `${topic} ${number}`))
  }
  await until(async () => {
    await publish(0)
    expect((await api('GET', path)).partitions).toBe(2)
  })
  // Each partition gets more than one page of a backup.
  for (let i = 0; i < 8; i++) await publish(60_000)

  const messages = sent.length
  expect((await api('GET', '/tenants/default/queues?kind=group')).queues).toMatchObject([
    { name, messages, messagesMax: 1_000_000 },
  ])
  expect(await cli(nodes[3]!, 'queues', 'show', name)).toMatch(
    new RegExp(`messages +${messages} of 1000000.*partitions +2`, 's'),
  )
  await until(async () => {
    const pages = await Promise.all(nodes.map(async (node) => (await send('GET', '/metrics', undefined, node)).text()))
    const series = pages.flatMap((page) => page.match(/^flockmq_queue_messages\{.*meters.*$/gm) ?? [])
    expect(series).toEqual([expect.stringMatching(new RegExp(` ${messages}$`))])
  })
  const sequences: number[] = []
  for (let after: string | null = '0'; after !== null;) {
    const page = await api('GET', `${path}/messages?limit=100&payload=false&after=${after}`)
    sequences.push(...page.messages.map(({ sequence }: { sequence: number }) => sequence))
    after = page.next
  }
  expect(new Set(sequences).size).toBe(messages)
  expect(sequences.at(-1)).toBeGreaterThan(10 ** 13)

  const records = await recordsOf([Buffer.from(await (await send('GET', '/api/v1/backup')).arrayBuffer())])
  expect(records.filter(({ type }) => type === 'group')).toMatchObject([{ filter: name }])
  const file = join(directory, 'backup')
  await cli(nodes[0]!, 'backup', file)
  const restored = await startNode('r1', [])
  nodes.push(restored)
  await cli(restored, 'restore', file)
  const got: string[] = []
  await connect(restored, { clientId: 'billing', clean: false }, got)
  await until(() => expect(got).toHaveLength(messages))
  const of = (all: string[]) => topics.map((topic) => all.filter((each) => each.startsWith(`${topic} `)))
  expect(of(got)).toEqual(of(sent))

  expect(await api('DELETE', `${path}/messages/${sequences.at(-1)}`)).toEqual({ deleted: 1 })
  expect(await cli(nodes[0]!, 'queues', 'purge', name, '--yes')).toContain(String(messages - 1))
  expect(await api('GET', path)).toMatchObject({ messages: 0, bytes: 0 })
})
