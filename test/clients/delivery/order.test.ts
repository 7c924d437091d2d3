/** The order of one client's requests and of its messages, on real nodes with the default thresholds. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import * as wire from '../conformance/wire.ts'
import {
  connect,
  PERSISTENT,
  payloadsOf,
  publishAll,
  readCount,
  readThrough,
  readUntil,
  startCluster,
  subscriber,
  upTo,
} from './clients.ts'

/** A race does not go wrong every time, so a test repeats it. */
const TRIES = 15
const SESSIONS = [
  { session: 'clean', fields: {} },
  { session: 'persistent', fields: PERSISTENT },
]

/** Lets 30 clean subscribers join a running publisher, one at a time. Returns the sequences that were out of order. */
async function disorderAcrossTopics(nodes: readonly NodeProcess[]): Promise<string[]> {
  const disordered: string[] = []
  for (const i of upTo(30)) {
    const topics = [`pair/${i}/a`, `pair/${i}/b`]
    const publisher = await connect(nodes[i % nodes.length]!, `publisher-${i}`)
    const client = await connect(nodes[Math.floor(i / 3) % nodes.length]!, `subscriber-${i}`)
    let isReading = true
    const publish = async () => {
      for (let n = 0; isReading; n++) await publisher.publish(topics[n % 2]!, `${n}`, { qos: 1 })
    }
    const read = async () => {
      client.send(...topics.map((topic, n) => wire.subscribe({ packetId: n + 1, filters: [[topic, 1]] })))
      const hasBoth = (messages: readonly wire.Received[]) =>
        topics.every((topic) => messages.filter((each) => each.topic === topic).length >= 20)
      return await readUntil(client, (_, messages) => hasBoth(messages)).finally(() => (isReading = false))
    }
    const [, messages] = await Promise.all([publish(), read()])
    const numbers = payloadsOf(messages).map(Number)
    if (numbers.some((number, n) => n > 0 && number <= numbers[n - 1]!)) disordered.push(numbers.join(' '))
  }
  return disordered
}

describe('one node', () => {
  const fleet = new Fleet({ engine: 'auto' })
  let node: NodeProcess

  beforeAll(async () => {
    await startCluster(fleet, 1)
    node = fleet.nodes[0]!
  })

  afterAll(() => fleet.end())

  test('a subscriber with one SUBSCRIBE for each of two topics gets their messages in order', async () => {
    expect(await disorderAcrossTopics([node])).toEqual([])
  })

  test('a retained message at QoS 0 follows the jobs in flight, and not the whole backlog', async () => {
    const jobs = upTo(3_000).map(String)
    const login = { version: 4, clean: false } as const
    await (await subscriber(node, 'worker', 'jobs', login)).disconnect()
    const backEnd = await connect(node, 'back-end')
    await backEnd.publish('worker/config', 'config', { retain: true })
    await publishAll(
      backEnd,
      jobs.map((payload) => ({ topic: 'jobs', payload })),
    )

    const worker = await connect(node, 'worker', login)
    worker.sendSubscribe([['worker/config', 1]])
    const held: wire.Received[] = []
    for (let packet = await worker.next(); packet.payload !== 'config'; packet = await worker.next())
      if (packet.type === 'publish') held.push(packet)
    // The estimated window of a silent client soon grows to 1,024.
    expect(held.length).toBeLessThan(jobs.length / 2)
    for (const job of held) await worker.acknowledge(job)
    expect([...payloadsOf(held), ...(await readThrough(worker, jobs.at(-1)!))]).toEqual(jobs)
  })

  test.each(SESSIONS)(
    'a $session subscriber gets the retained value before its own publish on that topic',
    async ({ session, fields }) => {
      const backEnd = await connect(node, 'back-end')
      const received: string[] = []
      for (const i of upTo(TRIES)) {
        const topic = `own/${session}/${i}`
        await backEnd.publish(topic, 'retained', { qos: 1, retain: true })
        const client = await connect(node, `own-${session}-${i}`, fields)
        client.send(wire.subscribe({ filters: [[topic, 1]] }), wire.publish({ topic, payload: 'live' }))
        received.push(`${await readThrough(client, 'live')}`)
      }
      expect(received).toEqual(upTo(TRIES).map(() => 'retained,live'))
    },
  )

  test.each(SESSIONS)(
    'a $session subscriber gets each of 2,000 retained values first, while others publish on their topics',
    async ({ session, fields }) => {
      const topics = upTo(2_000).map((i) => `many/${session}/${String(i).padStart(4, '0')}`)
      const backEnd = await connect(node, 'back-end')
      await publishAll(
        backEnd,
        topics.map((topic) => ({ topic, payload: 'retained', retain: true })),
      )
      // Retained messages are sent in topic order, and no live message displaces this last one.
      await backEnd.publish(`many/${session}/end`, 'end', { qos: 1, retain: true })

      const client = await connect(node, `many-${session}`, fields)
      client.sendSubscribe([[`many/${session}/#`, 1]])
      await client.expect('suback')
      const live = topics.slice(-50).map((topic) => ({ topic, payload: 'live' }))
      const isComplete = (_: wire.Received, messages: readonly wire.Received[]) =>
        messages.length > live.length && messages.filter(({ payload }) => payload !== 'retained').length > live.length
      const [messages] = await Promise.all([readUntil(client, isComplete), publishAll(backEnd, live)])
      const firstPayloads = new Map(messages.toReversed().map(({ topic, payload }) => [topic, payload]))
      expect(topics.filter((topic) => firstPayloads.get(topic) === 'retained').length).toBe(topics.length)
      expect(messages.length).toBe(topics.length + live.length + 1)
    },
  )

  test('a persistent session does not get a message that it publishes right after its UNSUBSCRIBE', async () => {
    const client = await subscriber(node, 'leaver', 'leaver/end', PERSISTENT)
    const received: string[] = []
    for (const i of upTo(TRIES)) {
      await client.subscribe('leaver/own', 1)
      client.send(
        wire.unsubscribe({ packetId: 1_000, filters: ['leaver/own'] }),
        wire.publish({ topic: 'leaver/own', payload: 'own', qos: i % 2, packetId: 1_001 }),
      )
      let responses = 1 + (i % 2)
      const messages = await readUntil(client, ({ type }) => type !== 'publish' && --responses === 0)
      client.sendPublish({ topic: 'leaver/end', payload: 'end' })
      received.push(`${[...payloadsOf(messages), ...(await readThrough(client, 'end'))]}`)
    }
    expect(received).toEqual(upTo(TRIES).map(() => 'end'))
  })

  test('the publishes behind a SUBSCRIBE arrive although their client disconnects and returns immediately', async () => {
    const observer = await subscriber(node, 'observer', 'readings')
    const readings = upTo(20).map(String)
    const received: string[] = []
    let sensor = await connect(node, 'sensor')
    for (const i of upTo(TRIES)) {
      sensor.send(
        wire.subscribe({ filters: [[`commands/${i}`, 1]] }),
        ...readings.map((payload) => wire.publish({ topic: 'readings', payload })),
        wire.disconnect(),
      )
      sensor = await connect(node, 'sensor')
      await sensor.publish('readings', 'end')
      received.push(`${await readThrough(observer, 'end')}`)
    }
    expect(received).toEqual(upTo(TRIES).map(() => `${readings},end`))
  })

  test('two QoS 2 messages whose payloads equal their topics both arrive, although they share a packet id', async () => {
    const observer = await subscriber(node, 'echo-observer', 'echo/#', PERSISTENT)
    const echo = (topic: string) => ({ topic, payload: topic, qos: 2, packetId: 7 })
    const first = await connect(node, 'echo', PERSISTENT)
    first.sendPublish(echo('echo/a'))
    await first.expect('pubrec', { packetId: 7, reasonCode: 0 })
    // The client loses its state before the PUBREL, and resumes its session.
    first.drop()
    const second = await connect(node, 'echo', PERSISTENT)
    expect(second.connack.sessionPresent).toBe(true)
    expect(await second.publish('echo/b', 'echo/b', echo('echo/b'))).toBe(0)
    await second.publish('echo/end', 'end', { qos: 2 })
    expect(await readThrough(observer, 'end')).toEqual(['echo/a', 'echo/b', 'end'])
  })
})

test('on three nodes, a subscriber with one SUBSCRIBE for each of two topics gets their messages in order', () =>
  using(
    async (fleet) => {
      await startCluster(fleet, 3)
      expect(await disorderAcrossTopics(fleet.nodes)).toEqual([])
    },
    { engine: 'auto' },
  ))

test('a ban ends the publishes that a closed connection has left under its rate', () =>
  using(async (fleet) => {
    await startCluster(fleet, 1)
    const node = fleet.nodes[0]!
    await node.call('PUT', '/tenants/default/settings', { settings: { publishesPerSecondMax: 20 } })
    const watcher = await subscriber(node, 'watcher', 'data')
    const first = await connect(node, 'device')
    first.send(...upTo(20_000).map(() => wire.publish({ topic: 'data', payload: 'old' })), wire.disconnect())
    await readCount(watcher, 25)
    const second = await connect(node, 'device')
    await readCount(watcher, 25)
    await node.call('PUT', '/tenants/default/bans/client/device', {})
    await second.expect('disconnect')
    await node.call('DELETE', '/tenants/default/bans/client/device')
    await (await connect(node, 'device')).publish('data', 'new', { qos: 1 })
    expect((await readThrough(watcher, 'new')).length).toBeLessThan(1_000)
  }))
