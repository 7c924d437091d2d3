/**
 * Fills each thing that an MQTT connection can make a node hold, and compares what the node has charged with the growth
 * of its heap and buffers. `src/mqtt/memory/README.md` has the same list.
 */
import { randomBytes } from 'node:crypto'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import * as wire from '../../clients/conformance/wire.ts'
import { liveBytes } from '../../support/live-memory.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { SlowDisk, skipsSlowDisk } from '../../support/slow-disk.ts'
import { until } from '../../support/wait.ts'
import { Peer, publishAll, subscribeAll, untilSum, upTo } from './peer.ts'
import { startSmall } from './small-node.ts'

const MB = 1_000_000
const PERSISTENT = { clean: false, properties: { sessionExpiry: 3_600 } } as const
const ONE_IN_FLIGHT = { properties: { receiveMaximum: 1 } } as const

interface Row {
  /** The number of clients, and what they connect with. */
  clients: number
  fields?: wire.ConnectFields
  settings?: object
  /** Runs before the first measurement. */
  prepare?(peers: Peer[], publisher: Peer): Promise<unknown>
  /** True if the disk stalls from the first measurement on. */
  stalls?: boolean
  fill(peers: Peer[], publisher: Peer): unknown
  /** What the node must charge before the second measurement. */
  megabytes: number
}

let node: NodeProcess
let disk: SlowDisk

const readings = (count: number, fields: wire.PublishFields = {}) =>
  upTo(count).map(() => ({ topic: 'readings', payload: 'r'.repeat(20), ...fields }))
/** Sends `count` messages to each peer's own topic. The last publish shows that all were routed. */
const toEach = (peers: Peer[], publisher: Peer, count: number, fields: wire.PublishFields) =>
  publishAll(node, publisher, [...peers.flatMap((_, i) => readings(count, { topic: `own/${i}`, ...fields })), {}])
const subscribeOwn = (peers: Peer[]) => subscribeAll(node, peers, (i) => `own/${i}`)
const withholdAcks = (peers: Peer[]) => peers.map((peer) => (peer.acknowledges = false))
const stopReading = (peers: Peer[]) => peers.map(({ socket }) => socket.pause())

async function subscribeMany(peers: Peer[], count: number, filterOf: (i: number, n: number) => string): Promise<void> {
  for (const [i, peer] of peers.entries()) peer.subscribe(upTo(count).map((n) => filterOf(i, n)))
  await untilSum(node, peers, peers.length * count, ({ granted }) => granted.length)
}

async function offlineBackEnd(publisher: Peer, filter: string): Promise<void> {
  await subscribeAll(node, [publisher], () => filter)
  publisher.acknowledges = false
}

async function fillStream(publisher: Peer, count: number): Promise<void> {
  await node.call('POST', '/tenants/acme/streams', { name: 'history', filters: ['readings'] })
  await publishAll(node, publisher, readings(count))
}

const ROWS: Record<string, Row> = {
  'incomplete packets': {
    clients: 20,
    fill: (peers) => peers.map((peer) => peer.send(wire.publish({ payload: randomBytes(MB) }).subarray(0, 0.9 * MB))),
    megabytes: 18,
  },
  'publishes that wait for a full queue': {
    clients: 20,
    fields: { version: 4 },
    settings: { queueMessagesMax: 10, queueDropPolicy: 'refuse' },
    prepare: async (peers, publisher) => {
      await offlineBackEnd(publisher, 'readings')
      await publishAll(node, peers[0], readings(10))
    },
    fill: (peers) => peers.map((peer) => peer.publish(readings(1_000))),
    megabytes: 22,
  },
  'messages for clean sessions that wait for their window': {
    clients: 10,
    fields: ONE_IN_FLIGHT,
    prepare: (peers) => subscribeOwn(peers).then(() => withholdAcks(peers)),
    fill: (peers, publisher) => toEach(peers, publisher, 3_000, {}),
    megabytes: 10,
  },
  'subscriptions of clean sessions': {
    clients: 10,
    fill: (peers) => subscribeMany(peers, 2_000, (i, n) => `site/${i}/device-${n}/state`),
    megabytes: 8,
  },
  'input of paused connections': {
    clients: 40,
    settings: { publishesPerSecondMax: 1 },
    fill: (peers) => peers.map((peer) => peer.publish(readings(2_000, { qos: 0, payload: 'r'.repeat(500) }))),
    megabytes: 20,
  },
  'publishes whose writes are in flight': {
    clients: 150,
    prepare: (_, publisher) => offlineBackEnd(publisher, 'readings'),
    stalls: true,
    fill: (peers) => peers.map((peer) => peer.publish(readings(100))),
    megabytes: 7,
  },
  'QoS 0 publishes that wait for a SUBSCRIBE': {
    clients: 20,
    stalls: true,
    fill: (peers) => {
      for (const [i, peer] of peers.entries()) peer.subscribe([`pending/${i}`])
      for (const peer of peers) peer.publish(readings(900, { qos: 0 }))
    },
    megabytes: 12,
  },
  'pending subscription changes': {
    clients: 20,
    stalls: true,
    fill: (peers) => peers.map((peer, i) => peer.subscribe(upTo(400).map((n) => `site/${i}/device-${n}/+`))),
    megabytes: 12,
  },
  'pending SUBSCRIBE packets of persistent sessions': {
    clients: 20,
    fields: PERSISTENT,
    stalls: true,
    fill: (peers) => peers.map((peer, i) => upTo(400).map((n) => peer.subscribe([`site/${i}/device-${n}`]))),
    megabytes: 12,
  },
  'pending filters of many levels': {
    clients: 4,
    stalls: true,
    fill: (peers) => peers.map((peer, i) => peer.subscribe(upTo(200).map((n) => `${i}-${n}/${'l/'.repeat(120)}+`))),
    megabytes: 20,
  },
  'CONNECT packets that wait for their session': {
    clients: 0,
    stalls: true,
    fill: () => {
      const user = upTo(10_000).map((n) => ['k', `${n}`])
      for (const i of upTo(12))
        new Peer(node).send(wire.connect({ clientId: `w${i}`, properties: { sessionExpiry: 1, user } }))
    },
    megabytes: 12,
  },
  'topic aliases of clients': {
    clients: 10,
    fill: (peers) =>
      peers.map((peer, i) =>
        peer.publish(
          upTo(16).map((n) => ({ topic: `${i}-${n}${'t'.repeat(60_000)}`, properties: { topicAlias: n + 1 } })),
        ),
      ),
    megabytes: 19,
  },
  'topic aliases of the broker': {
    clients: 16,
    fields: { properties: { topicAliasMaximum: 16 } },
    prepare: (peers) => subscribeAll(node, peers, (i) => `own/${i}/+`, 0),
    fill: (peers, publisher) =>
      publishAll(
        node,
        publisher,
        peers.flatMap((_, i) => upTo(16).map((n) => ({ topic: `own/${i}/${n}${'t'.repeat(60_000)}` }))),
      ),
    megabytes: 15,
  },
  'packet ids of QoS 2 publishes without a PUBREL': {
    clients: 4,
    fields: { version: 4 },
    fill: (peers) => withholdAcks(peers) && peers.map((peer) => peer.publish(readings(60_000, { qos: 2 }))),
    megabytes: 14,
  },
  'unsent output': {
    clients: 5,
    prepare: (peers) => subscribeOwn(peers).then(() => stopReading(peers)),
    fill: (peers, publisher) => toEach(peers, publisher, 12_000, { qos: 0, payload: 'p'.repeat(1_000) }),
    megabytes: 18,
  },
  'large payloads that many subscribers wait for': {
    clients: 20,
    prepare: (peers) => subscribeAll(node, peers, () => 'image').then(() => stopReading(peers)),
    fill: (_, publisher) =>
      publishAll(
        node,
        publisher,
        upTo(30).map(() => ({ topic: 'image', payload: randomBytes(MB) })),
      ),
    megabytes: 15,
  },
  'small messages that many subscribers wait for': {
    clients: 50,
    fields: ONE_IN_FLIGHT,
    prepare: (peers) => subscribeAll(node, peers, () => 'readings').then(() => withholdAcks(peers)),
    fill: (_, publisher) => publishAll(node, publisher, readings(3_000)),
    megabytes: 15,
  },
  "unacknowledged messages of a group's members": {
    clients: 10,
    fields: { properties: { receiveMaximum: 10_000 } },
    prepare: (peers) => subscribeAll(node, peers, (i) => `$share/g/own/${i}`).then(() => withholdAcks(peers)),
    fill: (peers, publisher) => toEach(peers, publisher, 3_000, {}),
    megabytes: 10,
  },
  'retained pages and the live topics of stalled subscribers': {
    clients: 6,
    fields: ONE_IN_FLIGHT,
    prepare: async (peers, publisher) => {
      withholdAcks(peers)
      const tree = upTo(10_000).map((i) => ({ topic: `tree/${i}/state`, payload: 'on', retain: true }))
      await publishAll(node, publisher, tree)
    },
    fill: async (peers, publisher) => {
      await subscribeAll(node, peers, () => 'tree/#')
      await publishAll(node, publisher, [...upTo(10_000).map((i) => ({ topic: `tree/${i}/state`, qos: 0 })), {}])
      await untilSum(node, peers, 60_006, ({ payloads }) => payloads.length)
    },
    megabytes: 12,
  },
  'long filters': {
    clients: 10,
    fill: (peers) => subscribeMany(peers, 30, (i, n) => `${i}-${n}-${'f'.repeat(30_000)}`),
    megabytes: 18,
  },
  'shared subscriptions of clean sessions': {
    clients: 10,
    fill: (peers) => subscribeMany(peers, 500, (i, n) => `$share/g/site/${i}/device-${n}`),
    megabytes: 5,
  },
  'shared subscriptions of persistent sessions': {
    clients: 10,
    fields: PERSISTENT,
    fill: (peers) => subscribeMany(peers, 300, (i, n) => `$share/g/site/${i}/device-${n}`),
    megabytes: 5,
  },
  'unacknowledged messages of persistent sessions': {
    clients: 10,
    fields: { clean: false, properties: { sessionExpiry: 3_600, receiveMaximum: 10_000 } },
    prepare: (peers) => subscribeOwn(peers).then(() => withholdAcks(peers)),
    fill: (peers, publisher) => toEach(peers, publisher, 9_000, {}),
    megabytes: 17,
  },
  'one filter of many sessions': {
    clients: 200,
    fill: (peers) => subscribeMany(peers, 200, (_, n) => `site/device-${n}/state`),
    megabytes: 8,
  },
  'subscriptions of persistent sessions': {
    clients: 10,
    fields: PERSISTENT,
    fill: (peers) => subscribeMany(peers, 3_000, (i, n) => `site/${i}/device-${n}/state`),
    megabytes: 10,
  },
  'stream records in flight': {
    clients: 10,
    fields: { properties: { receiveMaximum: 30_000 } },
    settings: { sendMaximum: 30_000 },
    prepare: (peers, publisher) => fillStream(publisher, 30_000).then(() => withholdAcks(peers)),
    fill: (peers) => subscribeAll(node, peers, () => '$stream/history@earliest'),
    megabytes: 15,
  },
  'stream records that were read ahead': {
    clients: 100,
    fields: ONE_IN_FLIGHT,
    prepare: (peers, publisher) => fillStream(publisher, 30_000).then(() => withholdAcks(peers)),
    fill: (peers) => subscribeAll(node, peers, () => '$stream/history@earliest'),
    megabytes: 3,
  },
}
/** CI runs this many rows. */
const ROWS_IN_CI = 4

async function chargedBytes(): Promise<number> {
  const metric = await node.scrape()
  const names = ['mqtt_held_bytes', 'mqtt_subscription_bytes', 'stream_reader_buffered_bytes']
  return names.reduce((sum, name) => sum + metric(`flockmq_${name}`), 0)
}

describe.skipIf(skipsSlowDisk())('what is charged agrees with what is held', () => {
  beforeAll(() => void (disk = new SlowDisk()))
  afterAll(() => disk.end())
  beforeEach(async () => {
    // A small heap keeps the caches small that a row fills on its way. A first message loads and compiles the code.
    node = await startSmall('a heap of 256 MiB', { prefix: disk.prefix })
    const first = await Peer.connect(node, { clientId: 'first', username: 'acme/app', ...PERSISTENT })
    await subscribeAll(node, [first], () => 'first')
    await publishAll(node, first, readings(2_000, { topic: 'first' }))
    await untilSum(node, [first], 2_000, ({ payloads }) => payloads.length)
  })

  for (const [index, [name, row]] of Object.entries(ROWS).entries()) {
    test(name, index < ROWS_IN_CI ? {} : { tags: 'long' }, async () => {
      const username = 'acme/app'
      if (row.settings) await node.call('PUT', '/tenants/acme/settings', { settings: row.settings })
      const publisher = await Peer.connect(node, { clientId: 'publisher', username, ...PERSISTENT })
      const peers = await Peer.crowd(node, row.clients, (i) => ({ clientId: `c${i}`, username, ...row.fields }))
      await row.prepare?.(peers, publisher)
      const before = { live: await liveBytes(node), charged: await chargedBytes() }
      disk.setDelay(row.stalls ? 600_000 : 0)
      try {
        await row.fill(peers, publisher)
        let last = 0
        await until(
          () => `the node has charged ${row.megabytes} MB, not ${last}`,
          async () => {
            last = (await chargedBytes()) - before.charged
            return last >= row.megabytes * MB
          },
        )
        // The node may still be handling the end of the input, so the heap is measured between two equal charges.
        const { live, charged } = await until('the charge is steady', async () => {
          const [first, live, charged] = [await chargedBytes(), await liveBytes(node), await chargedBytes()]
          return Math.abs(charged - first) < MB / 10 && { live: live - before.live, charged: charged - before.charged }
        })
        expect(charged / live, `${charged} bytes are charged, and ${live} are held`).toSatisfy((x) => x > 0.5 && x < 2)
      } finally {
        disk.setDelay(0)
        for (const { socket } of [publisher, ...peers]) socket.resetAndDestroy()
        await node.call('DELETE', '/tenants/acme')
      }
      await until('all of it is released', async () => (await chargedBytes()) === 0)
    })
  }
})
