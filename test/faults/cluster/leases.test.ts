import { connect as begin, type IClientOptions, type MqttClient } from 'mqtt'
import { expect, test } from 'vitest'
import { accepted } from '../../support/accepted.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

type Nodes = [NodeProcess, NodeProcess, NodeProcess]

interface Client {
  mqtt: MqttClient
  /** The received messages, as `topic payload`. */
  got: string[]
  /** The reason code of the node's DISCONNECT, or null if it sent none. */
  disconnected(): number | null
}

async function connect(node: NodeProcess, clientId: string, options: IClientOptions = {}): Promise<Client> {
  const all = { clientId, protocolVersion: 5, reconnectPeriod: 0, connectTimeout: 30_000, ...options } as const
  const got: string[] = []
  let reason: number | null = null
  const mqtt = begin(`mqtt://${node.listener('tcp')}`, all)
  mqtt.on('message', (topic, payload) => got.push(`${topic} ${payload}`))
  mqtt.on('disconnect', (packet) => {
    reason = packet.reasonCode ?? 0
  })
  await accepted(mqtt)
  return { mqtt, got, disconnected: () => reason }
}

/** Client options for a persistent session. */
const KEPT: IClientOptions = { clean: false, properties: { sessionExpiryInterval: 3_600 } }

function will(topic: string, delaySeconds: number): IClientOptions {
  const properties = { willDelayInterval: delaySeconds }
  return { will: { topic, payload: 'dead', qos: 1, retain: false, properties } }
}

async function three(fleet: Fleet): Promise<Nodes> {
  const nodes = (await fleet.star(3)) as Nodes
  await fleet.replicated(3)
  await until('every node has its lease', async () => {
    const held = await Promise.all(nodes.map((node) => node.metric('flockmq_node_leases')))
    return held.every((count) => count === 1)
  })
  return nodes
}

const count = (got: readonly string[], what: string) => got.filter((each) => each === what).length

test('the sessions and routes of a killed node are released, and its wills fire once', async () => {
  await using(async (fleet) => {
    const [a, b, c] = await three(fleet)
    const watcher = await connect(a, 'watcher')
    await watcher.mqtt.subscribeAsync('will/#', { qos: 1 })
    const publisher = await connect(b, 'publisher')
    const kept = await connect(c, 'kept', { ...KEPT, ...will('will/now', 0) })
    await kept.mqtt.subscribeAsync('queue/#', { qos: 1 })
    await connect(c, 'late', { ...KEPT, ...will('will/late', 2) })
    await connect(c, 'plain', will('will/plain', 0))
    const lost = await connect(c, 'lost')
    await lost.mqtt.subscribeAsync('lost/#')
    // A SUBACK does not wait for a node whose match lease has expired.
    await until('the three routes are applied', async () => (await a.metric('flockmq_dist_routes')) >= 3)
    const routes = await a.metric('flockmq_dist_routes')

    await c.kill()
    await publisher.mqtt.publishAsync('queue/1', 'x', { qos: 1 })
    // The others cannot know that the killed node has stopped acting, so a client that resumes its session may have to
    // wait.
    const again = await connect(b, 'kept', KEPT)
    await again.mqtt.subscribeAsync('queue/2', { qos: 1 })
    await until('delivery from the queue continues', async () => again.got.includes('queue/1 x'))
    await until('all wills', async () => watcher.got.length >= 3)
    await until('the route is removed', async () => (await a.metric('flockmq_dist_routes')) === routes)
    expect(watcher.got.toSorted()).toEqual(['will/late dead', 'will/now dead', 'will/plain dead'])

    await c.start()
    await fleet.waitUntilFormed()
    const back = await connect(c, 'late', KEPT)
    await publisher.mqtt.publishAsync('will/after', '', { qos: 1 })
    await until('the later messages', async () => watcher.got.includes('will/after '))
    expect(count(watcher.got, 'will/late dead')).toBe(1)
    for (const { mqtt } of [watcher, publisher, again, back]) mqtt.end(true)
  })
})

test('a paused node drops its lost sessions when it resumes, and its subscribers receive again', async () => {
  await using(async (fleet) => {
    const [a, b, c] = await three(fleet)
    const watcher = await connect(a, 'watcher')
    await watcher.mqtt.subscribeAsync('will/#', { qos: 1 })
    const publisher = await connect(b, 'publisher')
    const kept = await connect(c, 'kept', { ...KEPT, ...will('will/kept', 0) })
    await kept.mqtt.subscribeAsync('queue/#', { qos: 1 })
    const plain = await connect(c, 'plain')
    await plain.mqtt.subscribeAsync('plain/#')

    c.signal('SIGSTOP')
    await until('the will fires while its node is paused', async () => watcher.got.length > 0)
    const again = await connect(b, 'kept', KEPT)
    await publisher.mqtt.publishAsync('queue/1', 'x', { qos: 1 })
    await until('the session resumes on another node', async () => again.got.includes('queue/1 x'))
    c.signal('SIGCONT')

    await until('the old connection is closed', async () => !kept.mqtt.connected)
    expect([0x8b, 0x8e, null]).toContain(kept.disconnected())
    await until('subscribers of the node receive again', async () => {
      await publisher.mqtt.publishAsync('plain/again', '', { qos: 0 })
      return plain.got.includes('plain/again ')
    })
    expect(plain.mqtt.connected).toBe(true)
    await until(async () => expect(await c.metric('flockmq_node_held_for_gone_total')).toBeGreaterThan(0))
    await publisher.mqtt.publishAsync('queue/2', 'x', { qos: 1 })
    await publisher.mqtt.publishAsync('will/after', '', { qos: 1 })
    await until(
      'the following messages',
      async () => again.got.includes('queue/2 x') && watcher.got.includes('will/after '),
    )
    expect(kept.got).toEqual([])
    expect(watcher.got).toEqual(['will/kept dead', 'will/after '])
    for (const { mqtt } of [watcher, publisher, plain, again]) mqtt.end(true)
  })
})

test('a partitioned node refuses persistent sessions and still serves clean ones', async () => {
  await using(async (fleet) => {
    const [a, b, c] = await three(fleet)
    const kept = await connect(c, 'kept', KEPT)
    const plain = await connect(c, 'plain')
    await plain.mqtt.subscribeAsync('plain/#')
    await Promise.all([a.kill(), b.kill()])

    await until('the connection is closed when its lease ends', async () => !kept.mqtt.connected)
    expect(kept.disconnected()).toBe(0x8b)
    const refusal = (clientId: string, options: IClientOptions) =>
      connect(c, clientId, options).then(
        () => 'accepted',
        (error: { code?: number }) => error.code,
      )
    expect(await refusal('kept', KEPT)).toBe(0x88)
    expect(await refusal('other', will('will/x', 0))).toBe(0x88)
    // An MQTT 3.x client is disconnected without a refusal, which it would treat as final.
    let closes = 0
    const old = begin(`mqtt://${c.listener('tcp')}`, { clientId: 'old', protocolVersion: 4, clean: false })
    old.on('close', () => closes++)
    await until('its connection is closed', async () => closes > 0)
    const later = await connect(c, 'later')
    await until('QoS 0 goes on', async () => {
      later.mqtt.publish('plain/1', 'x')
      return plain.got.includes('plain/1 x')
    })
    await Promise.all([a.start(), b.start()])
    await until('it comes back by itself', async () => old.connected)
    for (const mqtt of [plain.mqtt, later.mqtt, old]) mqtt.end(true)
  })
})
