import { describe, expect, test } from 'vitest'
import { type Client, Harness } from './harness.ts'

const KIB = 1024

/** Publishes `count` messages in one go. */
const flood = (client: Client, count: number, bytes = 1) =>
  client.send(...Array.from({ length: count }, (_, i) => client.publishOf('t', Buffer.alloc(bytes, `${i % 10}`))))

describe('a client over the publish rate of its tenant', () => {
  test('is read more slowly without losing messages, and other clients are not affected', async () => {
    const harness = await new Harness({ settings: { publishesPerSecondMax: 10 } }).start()
    const subscriber = await harness.subscriber('t')
    const [quick, other] = [await harness.connect(), await harness.connect({ version: 4 })]
    flood(quick, 45)
    await harness.settle()
    expect(subscriber.payloads()).toHaveLength(10)
    other.publish('t', 'x')
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['x'])
    await harness.run(2_050)
    expect(subscriber.payloads()).toHaveLength(20)
    await harness.run(2_000)
    expect(subscriber.payloads()).toHaveLength(15)
    expect(harness.eventsOf('tenant.quota')).toMatchObject([
      { clientId: quick.id, reasonCode: 0x96, detail: { resource: 'publishesPerSecondMax', limit: 10 } },
    ])
  })

  test('counts the memory of its replaced connection only while that has a lasting backlog', async () => {
    const harness = await new Harness({ settings: { publishesPerSecondMax: 1 } }).start()
    const client = await harness.connect({ clientId: 'c' })
    flood(client, 4)
    client.send({ type: 'disconnect', reasonCode: 0, properties: {} })
    await harness.settle()
    await harness.connect({ clientId: 'c' })
    const heldKib: number[] = []
    for (const ms of [750, 1_000, 2_000]) {
      await harness.run(ms)
      heldKib.push(Math.floor(harness.metric('flockmq_mqtt_held_bytes') / KIB))
    }
    expect(heldKib).toEqual([0, 16, 0])
  })

  test('may still ping, acknowledge and subscribe', async () => {
    const harness = await new Harness({ settings: { publishesPerSecondMax: 1 } }).start()
    const client = await harness.connect()
    client.publish('t')
    for (let i = 0; i < 5; i++) client.send({ type: 'pingreq' })
    await client.subscribe('t')
    expect(client.lines()).toEqual(Array(5).fill('pingresp'))
  })

  test('is disconnected if the tenant has that policy and the client uses MQTT 5', async () => {
    const settings = { publishesPerSecondMax: 5, publishRatePolicy: 'disconnect' } as const
    const harness = await new Harness({ settings }).start()
    const [five, three] = [await harness.connect(), await harness.connect({ version: 4 })]
    flood(five, 5)
    flood(three, 6)
    await harness.settle()
    expect([five.closed, three.closed]).toEqual([false, false])
    five.publish('t')
    expect(await five.expectDisconnect()).toBe(0x96)
    expect(harness.eventsOf('client.disconnected')).toMatchObject([{ detail: { reason: 'rate' } }])
  })
})

test('a client over the inbound byte rate is read more slowly', async () => {
  const harness = await new Harness({ settings: { readBytesPerSecondMax: 10 * KIB } }).start()
  const subscriber = await harness.subscriber('t')
  const client = await harness.connect()
  for (let i = 0; i < 40; i++) flood(client, 1, KIB)
  await harness.settle()
  expect(subscriber.payloads()).toHaveLength(10)
  await harness.run(2_000)
  const { length } = subscriber.payloads()
  expect(length).toBeGreaterThanOrEqual(19)
  expect(length).toBeLessThanOrEqual(20)
  await harness.run(1_100)
  expect(subscriber.payloads()).toHaveLength(30 - length)
})

test('a client over the outbound byte rate counts as slow, and still gets its DISCONNECT', async () => {
  const options = { outputBytesPerConnectionMax: 20 * KIB }
  const settings = { writtenBytesPerSecondMax: 10 * KIB }
  const harness = await new Harness({ settings, options }).start()
  const [slow, publisher] = [await harness.subscriber('t'), await harness.connect()]
  for (let i = 0; i < 60; i++) {
    publisher.publish('t', Buffer.alloc(KIB))
    await harness.settle(1)
  }
  const first = slow.payloads().length
  expect(first).toBeGreaterThanOrEqual(9)
  expect(first).toBeLessThanOrEqual(11)
  expect(harness.metric('flockmq_mqtt_dropped_total', { reason: 'slow-consumer' })).toBeGreaterThan(25)
  await harness.run(1_000)
  expect(slow.payloads().length).toBeLessThanOrEqual(11)
  // The buffered output is sent before the DISCONNECT.
  await harness.server.stop()
  expect(await slow.expectDisconnect()).toBe(0x8b)
  expect(slow.payloads().length).toBeGreaterThanOrEqual(8)
})

test('limits can be added, changed and removed while clients are connected', async () => {
  const harness = await new Harness().start()
  const [subscriber, client] = [await harness.subscriber('t'), await harness.connect()]
  flood(client, 100)
  await harness.settle()
  expect(subscriber.payloads()).toHaveLength(100)
  const set = async (settings: Parameters<Harness['settings']['set']>[1]) => {
    harness.settings.set(null, settings)
    await harness.run(250)
  }
  await set({ publishesPerSecondMax: 10, readBytesPerSecondMax: KIB, writtenBytesPerSecondMax: KIB })
  flood(client, 50)
  await harness.settle()
  expect(subscriber.payloads()).toHaveLength(10)
  await set({})
  await harness.run(250)
  expect(subscriber.payloads()).toHaveLength(40)
  flood(client, 1_000)
  await harness.settle()
  expect(subscriber.payloads()).toHaveLength(1_000)
})
