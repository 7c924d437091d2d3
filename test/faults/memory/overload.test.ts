/** Inputs within every limit, each of which would take more memory than the node has if nothing counted it. */
import { randomBytes } from 'node:crypto'
import { crc32 } from 'node:zlib'
import { describe, expect, test } from 'vitest'
import * as wire from '../../clients/conformance/wire.ts'
import { canLimitMemory } from '../../support/memory-cgroup.ts'
import { until } from '../../support/wait.ts'
import { Peer, publishAll, subscribeAll, untilSum, upTo } from './peer.ts'
import { type Limit, startSmall, whileServingAnother } from './small-node.ts'

const PERSISTENT = { clean: false, properties: { sessionExpiry: 3_600 } } as const
const CGROUP: Limit = 'a cgroup of 512 MiB'
const HEAP: Limit = 'a heap of 128 MiB'
const LONG = { tags: 'long' }

const received = ({ payloads }: Peer) => payloads.length

describe.runIf(canLimitMemory())('a message of 1 MB goes to 600 subscribers that are not reading', () => {
  const cases = [
    [{ qos: 1 }, {}],
    [{ qos: 0 }, LONG],
    [{ qos: 2 }, LONG],
    [{ qos: 1, retain: true }, LONG],
    [{ qos: 0, retain: true }, LONG],
    [{ qos: 1, persistent: true }, LONG],
    [{ qos: 0, persistent: true }, LONG],
    [{ qos: 1, retain: true, persistent: true }, LONG],
    [{ qos: 1, tls: true }, LONG],
    // The kernel's socket buffers take the first megabytes.
    [{ qos: 1, count: 8 }, LONG],
    [{ qos: 1, count: 8, tls: true }, LONG],
  ]
  for (const [variant, options] of cases) {
    test(JSON.stringify(variant), options, async () => {
      const { qos, retain = false, persistent = false, tls = false, count = 1 } = variant
      const node = await startSmall(CGROUP, { tls })
      const payloads = upTo(count).map(() => randomBytes(1_000_000))
      const publisher = await Peer.connect(node, { clientId: 'publisher' })
      const subscribers = await Peer.crowd(node, 600, (i) => ({ clientId: `s${i}`, ...(persistent && PERSISTENT) }))
      const publish = () =>
        publishAll(node, publisher, [
          ...payloads.map((payload) => ({ topic: 'image', payload, qos, retain })),
          { topic: 'end' },
        ])
      await whileServingAnother(node, async () => {
        if (retain) await publish()
        for (const peer of subscribers) peer.onSuback = () => peer.socket.pause()
        await subscribeAll(node, subscribers, () => 'image', qos)
        if (!retain) await publish()
        await until('each was sent one', async () => (await node.metric('flockmq_mqtt_publish_sent_total')) >= 600)
        for (const { socket } of subscribers) socket.resume()
        await untilSum(node, subscribers, 600 * count, received)
      })
      for (const peer of subscribers) expect(peer.payloads).toEqual(payloads.map((each) => crc32(each)))
    })
  }
})

describe.runIf(canLimitMemory())('subscribers of a node in 512 MiB', LONG, () => {
  test('600 devices each subscribe to their own retained message of 1 MB', async () => {
    const node = await startSmall(CGROUP)
    const publisher = await Peer.connect(node, { clientId: 'publisher' })
    const payload = randomBytes(1_000_000)
    for (const i of upTo(600)) await publishAll(node, publisher, [{ topic: `firmware/${i}`, payload, retain: true }])
    const devices = await Peer.crowd(node, 600, (i) => ({ clientId: `d${i}` }))
    await whileServingAnother(node, async () => {
      await subscribeAll(node, devices, (i) => `firmware/${i}`)
      await untilSum(node, devices, 600, received)
    })
    for (const { payloads } of devices) expect(payloads).toEqual([crc32(payload)])
  })

  test.each([
    [6_000, 1],
    [30_000, 0],
    [30_000, 1],
  ])('10,000 stall together on messages of %i bytes at QoS %i', async (bytes, qos) => {
    const node = await startSmall(CGROUP)
    const subscribers = await Peer.crowd(node, 10_000, (i) => ({ clientId: `s${i}` }))
    for (const peer of subscribers) peer.onSuback = () => peer.socket.pause()
    await subscribeAll(node, subscribers, () => 'news', qos)
    const publisher = await Peer.connect(node, { clientId: 'publisher' })
    const message = { topic: 'news', payload: randomBytes(bytes), qos }
    // The kernel's buffers fill first. The node then holds a message for each subscriber, and sends no further ones.
    await until('no subscriber takes another message', async () => {
      const before = await node.metric('flockmq_mqtt_publish_sent_total')
      await publishAll(node, publisher, [message, { topic: 'end' }])
      return (await node.metric('flockmq_mqtt_publish_sent_total')) === before
    })
    expect(await node.metric('flockmq_mqtt_shed_total')).toBe(0)
    await whileServingAnother(node, async () => {})
  })
})

test.runIf(canLimitMemory())(
  '200 TLS subscribers are taken over while 8 MB wait for each, and read on',
  LONG,
  async () => {
    const node = await startSmall(CGROUP, { tls: true })
    const subscribers = await Peer.crowd(node, 200, (i) => ({ clientId: `s${i}` }))
    for (const peer of subscribers) peer.onSuback = () => peer.socket.pause()
    await subscribeAll(node, subscribers, () => 'image', 0)
    const images = upTo(8).map(() => ({ topic: 'image', payload: randomBytes(1_000_000) }))
    await publishAll(node, await Peer.connect(node, { clientId: 'publisher' }), images)
    await whileServingAnother(node, async () => {
      await Promise.all(
        subscribers.map(async ({ socket }, i) => {
          await Peer.connect(node, { clientId: `s${i}` })
          socket.resume()
        }),
      )
      await until('all are closed', () => subscribers.every(({ isClosed }) => isClosed))
    })
  },
)

describe('MQTT 3.1.1 devices reconnect, subscribe, and send 1,000 buffered readings to a persistent back end', () => {
  const cases = [
    [HEAP, 300, {}],
    [HEAP, 2_000, LONG],
    [CGROUP, 2_000, LONG],
  ]
  for (const [limit, count, options] of cases) {
    test.runIf(limit === HEAP || canLimitMemory())(`${count} devices, and ${limit}`, options, async () => {
      const node = await startSmall(limit)
      const backEnd = await Peer.connect(node, { clientId: 'back-end', ...PERSISTENT })
      await subscribeAll(node, [backEnd], () => 'meters/#')
      await whileServingAnother(node, async () => {
        const devices = await Peer.crowd(node, count, (i) => ({ version: 4, clientId: `d${i}`, clean: false }))
        const inputs = devices.map((_, i) => {
          const reading = { version: 4, topic: `meters/north/building-${i}/power`, payload: 'r'.repeat(20), qos: 1 }
          const readings = upTo(1_000).map((n) => wire.publish({ ...reading, packetId: n + 2 }))
          return Buffer.concat([wire.subscribe({ version: 4, filters: [[`commands/${i}`, 1]] }), ...readings])
        })
        for (const [i, device] of devices.entries()) device.send(inputs[i])
        await untilSum(node, [...devices, backEnd], count * 1_000, ({ acknowledged }) => acknowledged)
        await untilSum(node, [...devices, backEnd], count * 1_000, received)
        for (const { granted } of devices) expect(granted).toEqual([1])
      })
      expect(backEnd.payloads.length).toBe(count * 1_000)
    })
  }
})

test('30 dashboards subscribe to 20,000 retained messages on a busy tree, and stall', async () => {
  const node = await startSmall(HEAP)
  const publisher = await Peer.connect(node, { clientId: 'publisher' })
  const tree = (fields: wire.PublishFields) =>
    upTo(20_000).map((i) => ({ topic: `tree/${i}/state`, payload: 'on', ...fields }))
  await publishAll(node, publisher, tree({ retain: true }))
  await whileServingAnother(node, async () => {
    const dashboards = await Peer.crowd(node, 30, (i) => ({ clientId: `d${i}` }))
    for (const peer of dashboards) peer.acknowledges = false
    await subscribeAll(node, dashboards, () => 'tree/#')
    // Live messages wait behind the retained ones only for a while.
    await publishAll(node, publisher, [{ topic: 'tree/first', payload: 'first', qos: 0 }])
    await untilSum(node, dashboards, 30, ({ payloads }) => Number(payloads.includes(crc32('first'))))
    await publishAll(node, publisher, [...tree({ qos: 0 }), { topic: 'end' }])
    expect(await node.metric('flockmq_mqtt_held_bytes')).toBeGreaterThan(10_000_000)
  })
})

for (const [kind, fields, options] of [
  ['clean', {}, {}],
  ['persistent', PERSISTENT, LONG],
]) {
  test(`one tenant's ${kind} sessions subscribe to 1,350 filters of 30 KB`, options, async () => {
    const node = await startSmall(HEAP)
    const clients = await Peer.crowd(node, 45, (i) => ({ clientId: `c${i}`, ...fields }))
    await whileServingAnother(node, async () => {
      for (const [i, peer] of clients.entries()) peer.subscribe(upTo(30).map((n) => `${i}-${n}-${'f'.repeat(30_000)}`))
      await untilSum(node, clients, 1_350, ({ granted }) => granted.length)
    })
    expect(new Set(clients.flatMap(({ granted }) => granted))).toEqual(new Set([1, 0x97]))
    await node.logged(/Subscriptions refused for lack of memory/)
    const small = await Peer.connect(node, { clientId: 'small', ...fields })
    await subscribeAll(node, [small], () => 'commands/small')
    expect(small.granted).toEqual([1])
  })
}

test.runIf(canLimitMemory())('600 cameras send an image of 1 MB at the same time', LONG, async () => {
  const node = await startSmall(CGROUP)
  const cameras = await Peer.crowd(node, 600, (i) => ({ clientId: `c${i}` }))
  const packet = wire.publish({ topic: 'image', payload: randomBytes(1_000_000), qos: 1, retain: true })
  await whileServingAnother(node, async () => {
    for (const camera of cameras) camera.send(packet)
    await untilSum(node, cameras, 600, ({ acknowledged }) => acknowledged)
  })
})

test('20 back ends each send a SUBSCRIBE with 20,000 filters at the same time', LONG, async () => {
  const node = await startSmall(HEAP)
  const clients = await Peer.crowd(node, 20, (i) => ({ clientId: `c${i}` }))
  await whileServingAnother(node, async () => {
    for (const [i, peer] of clients.entries()) peer.subscribe(upTo(20_000).map((n) => `site/${i}/${n}/+`))
    // One such request is as large as the whole budget, so its client may be closed.
    await until('each has its outcome', () => clients.every((peer) => peer.granted.length === 20_000 || peer.isClosed))
  })
  expect(clients.filter(({ isClosed }) => isClosed)).toHaveLength(await node.metric('flockmq_mqtt_shed_total'))
})
