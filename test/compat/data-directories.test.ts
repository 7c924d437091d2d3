/** The current build opens data directories that release a8d99db wrote, and serves all that is in them. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { IPublishPacket } from 'mqtt-packet'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { builtMain } from '../build.ts'
import { Client, type ConnectOptions } from './client.ts'
import {
  archiveOf,
  BINARY,
  ENGINES,
  FAN_OUT,
  GROUPS,
  IN_FLIGHT,
  JOBS,
  numbered,
  PROPERTIES,
  QUEUED,
  TENANT_SETTINGS,
  UNRELEASED,
} from './data-directory.ts'
import { Installation, killAll, type RunningNode, until } from './installation.ts'

const text = ({ payload }: IPublishPacket) => payload.toString()

/** Acknowledges every delivery from now on, and collects the messages in `messages`. */
function consume(client: Client, messages: IPublishPacket[] = []): IPublishPacket[] {
  const keep = client.onPacket
  client.onPacket = (packet) => {
    if (packet.cmd === 'pubrel') return client.send({ cmd: 'pubcomp', messageId: packet.messageId! })
    if (packet.cmd !== 'publish') return keep(packet)
    messages.push(packet)
    if (packet.qos > 0) client.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId: packet.messageId! })
  }
  for (const packet of client.packets.splice(0)) client.onPacket(packet)
  return messages
}

async function received(messages: IPublishPacket[], payload: string): Promise<void> {
  await until(
    () => `"${payload}" after [${messages.map(text)}]`,
    () => messages.map(text).includes(payload),
  )
}

describe.each(ENGINES)('a %s data directory of the release', (engine) => {
  const current = new Installation('.')
  let data: string
  let node: RunningNode
  let publisher: Client

  beforeAll(async () => {
    await builtMain()
    data = mkdtempSync(join(tmpdir(), 'flockmq-compat-'))
    execFileSync('tar', ['-xzf', archiveOf(engine), '--no-same-owner', '-C', data])
    await current.output(['check', data])
    node = await current.start(data)
    await node.ready()
    publisher = await Client.connect(node.mqttPort, 'new-publisher', { clean: true })
  })
  afterAll(async () => {
    await killAll()
    rmSync(data, { recursive: true, force: true })
  })

  async function resume(clientId: string, options?: ConnectOptions): Promise<Client> {
    const client = await Client.connect(node.mqttPort, clientId, options)
    expect(client.connack.sessionPresent, `the session of ${clientId}`).toBe(true)
    return client
  }

  test('queues keep their order, QoS and properties, and subscriptions still match', async () => {
    await publisher.publish('queue/b', 'new', { qos: 2 })
    const v5 = consume(await resume('queue-v5'))
    const v3 = consume(await resume('queue-v3', { protocolVersion: 4 }))
    for (const messages of [v5, v3]) {
      await received(messages, 'new')
      expect(messages.map(text)).toEqual([...QUEUED, 'new'])
      expect(messages.map(({ qos }) => qos)).toEqual([...Array(10).fill(1), ...Array(11).fill(2)])
    }
    expect(v5[0]).toMatchObject({ topic: 'queue/a', properties: { ...PROPERTIES, subscriptionIdentifier: 42 } })
    expect(v5.at(-1)).toMatchObject({ topic: 'queue/b', properties: { subscriptionIdentifier: 42 } })
  })

  test('a payload that many queues share reaches each of them', async () => {
    const messages = await Promise.all(FAN_OUT.clients.map(async (id) => (await resume(id)).next('publish')))
    expect(messages.map(text)).toEqual(FAN_OUT.clients.map(() => FAN_OUT.payload))
  })

  test('unfinished deliveries continue at their step, with their packet ids', async () => {
    const client = await resume('in-flight')
    await publisher.publish('in-flight', 'new')
    await until('the resent packets', () => client.packets.length >= 4)
    expect(client.packets).toMatchObject([
      { cmd: 'pubrel', messageId: IN_FLIGHT.released },
      { cmd: 'publish', messageId: IN_FLIGHT.unreceived, qos: 2, dup: true, payload: Buffer.from('unreceived') },
      {
        cmd: 'publish',
        messageId: IN_FLIGHT.unacknowledged,
        qos: 1,
        dup: true,
        payload: Buffer.from('unacknowledged'),
      },
      { cmd: 'publish', payload: Buffer.from('new') },
    ])
  })

  test('a QoS 2 publish that is sent again before its PUBREL is delivered once', async () => {
    const sender = await resume('qos2-sender')
    for (const [payload, dup] of [
      ['once', true],
      ['packet id reused', false],
    ] as const) {
      sender.send({ cmd: 'publish', topic: 'qos2', payload, qos: 2, retain: false, dup, messageId: UNRELEASED })
      expect((await sender.next('pubrec')).reasonCode).toBe(0)
      sender.send({ cmd: 'pubrel', messageId: UNRELEASED })
      expect((await sender.next('pubcomp')).reasonCode).toBe(0)
    }
    const messages = consume(await resume('qos2-watcher'))
    await received(messages, 'packet id reused')
    expect(messages.map(text)).toEqual(['once', 'packet id reused'])
  })

  test.each(Object.keys(GROUPS))('the %s group delivers each waiting and new message to one member', async (name) => {
    const messages: IPublishPacket[] = []
    for (const clientId of numbered(`${name}-`, 2)) consume(await resume(clientId), messages)
    await publisher.publish(`${name}/jobs`, 'new')
    for (const job of [...JOBS, 'new']) await received(messages, job)
    const payloads = messages.map(text)
    expect(name === 'ordered' ? payloads : payloads.sort()).toEqual([...JOBS, 'new'])
  })

  test('retained messages are served by tenant, and can be replaced', async () => {
    const client = await Client.connect(node.mqttPort, 'reader', { clean: true })
    const messages = consume(client)
    await client.subscribe('retained/#', 2)
    await until('two retained messages', () => messages.length >= 2)
    expect(messages.sort((a, b) => a.topic.localeCompare(b.topic))).toMatchObject([
      { topic: 'retained/binary', payload: BINARY, qos: 2, retain: true, properties: PROPERTIES },
      { topic: 'retained/plain', payload: Buffer.from('new'), qos: 1, retain: true },
    ])
    expect(messages[0]!.properties?.messageExpiryInterval).toBeGreaterThan(0)
    const retained = (tenant: string, name: string) =>
      node.fetch('GET', `/api/v1/tenants/${tenant}/retained/message?topic=retained/${name}`)
    expect((await retained('default', 'deleted')).status).toBe(404)
    await publisher.publish('retained/plain', 'newer', { retain: true })
    expect(await (await retained('default', 'plain')).json()).toMatchObject({ payload: 'newer' })
    expect(await (await retained('acme', 'plain')).json()).toMatchObject({ payload: 'of acme' })
  })

  test('settings, quotas and traffic rules are kept and enforced', async () => {
    type Settings = { settings: { name: string; value: unknown }[] }
    const { settings } = await node.call<Settings>('GET', '/tenants/acme/settings')
    expect(Object.fromEntries(settings.map(({ name, value }) => [name, value]))).toMatchObject(TENANT_SETTINGS)
    expect(await node.call('GET', '/traffic')).toMatchObject({ rules: [{ prefix: 'gold', tag: 'premium' }] })
    const acme = { username: 'acme/alice', clean: true }
    const first = await Client.connect(node.mqttPort, 'first', acme)
    expect(first.connack.properties?.maximumQoS).toBe(TENANT_SETTINGS.maximumQos)
    expect((await new Client(node.mqttPort, 'second', acme).next('connack')).reasonCode).toBe(0x97)
  })

  test('wills of lost connections are published once, and a delayed will when its session ends', async () => {
    const messages = consume(await resume('will-watcher'))
    for (const name of ['clean', 'persistent']) await received(messages, name)
    expect(messages.map(text).sort()).toEqual(['clean', 'persistent'])
    await Client.connect(node.mqttPort, 'will-delayed', { clean: true })
    await received(messages, 'delayed')
    expect(messages.slice(2)).toMatchObject([{ topic: 'wills/delayed', qos: 1 }])
  })

  test('the node stops cleanly and leaves an undamaged data directory', async () => {
    expect((await node.process.stop('SIGTERM')).code).toBe(0)
    expect(await current.run(['check', data])).toMatchObject({ code: 0 })
  })
})
