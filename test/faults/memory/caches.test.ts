/**
 * Fills the caches and maps that belong to no connection, on a real node with a small heap. Each row's clients have left
 * when the node is measured. `holders.test.ts` fills the queues, which a real node empties too fast.
 */
import { expect, test } from 'vitest'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import { liveBytes, MEMORY_PROBE } from '../../support/live-memory.ts'
import { canLimitMemory, MemoryCgroup } from '../../support/memory-cgroup.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'

const KIB = 1024
const MIB = 1024 * KIB
const SMALL_HEAP = { NODE_OPTIONS: `--max-old-space-size=128 ${MEMORY_PROBE}` }

interface Row {
  holder: string
  /** The most that the node may grow, including up to 6 MiB of compiled code and tables of a fixed size. */
  mebibytesMax: number
  fill(node: NodeProcess, fleet: Fleet): Promise<void>
  set?: string[]
  engine?: string
  isInCi?: boolean
}

/** Publishes at QoS 0 on `count` topics, and waits until the node has routed them. */
async function publishAll(node: NodeProcess, count: number, topicOf: (index: number) => string): Promise<void> {
  const client = await rawConnect(node.mqttPort, {})
  for (let index = 0; index < count; index++) {
    client.sendPublish({ topic: topicOf(index) })
    if (index % 500 === 499) await client.expectSilence()
  }
  await client.publish('end', '', { qos: 1 })
  await client.disconnect()
}

/** Runs `count` visits, 50 at a time. */
async function visitAll(count: number, visit: (index: number) => Promise<void>): Promise<void> {
  let next = 0
  const work = async (): Promise<void> => {
    while (next < count) await visit(next++)
  }
  await Promise.all(Array.from({ length: 50 }, work))
}

function deepTopic(index: number): string {
  return `${index}${'/a'.repeat(120)}`
}

/** One character outside Latin-1 makes V8 store the whole string with two bytes for each. */
function wide(index: number, length: number): string {
  return `${index}€`.padEnd(length - 2, 'x')
}

const ROWS: Row[] = [
  {
    holder: 'the match cache and the topic cache, with topics of 256 bytes',
    mebibytesMax: 12,
    fill: (node) => publishAll(node, 60_000, (index) => wide(index, 256)),
  },
  {
    holder: 'the topic trie, with topics of 121 levels',
    mebibytesMax: 14,
    fill: (node) => publishAll(node, 5_000, deepTopic),
  },
  {
    holder: 'the match cache, with topics of 60 KiB',
    mebibytesMax: 12,
    fill: (node) => publishAll(node, 300, (index) => wide(index, 60 * KIB)),
    isInCi: true,
  },
  {
    holder: 'the caches of forwarded topics',
    mebibytesMax: 20,
    async fill(node, fleet) {
      const other = fleet.add(['--seed', node.address], { env: {} })
      await other.start()
      await other.ready()
      const subscriber = await rawConnect(node.mqttPort, {})
      await subscriber.subscribe('#')
      await publishAll(other, 20_000, (index) => wide(index, 900))
      while ((await subscriber.next()).topic !== 'end');
      await subscriber.disconnect()
    },
  },
  {
    holder: 'the link to a paused node, and the messages that wait for it',
    mebibytesMax: 32,
    async fill(node, fleet) {
      const other = fleet.add(['--seed', node.address], { env: {} })
      await other.start()
      await other.ready()
      await (await rawConnect(other.mqttPort, {})).subscribe('readings')
      other.signal('SIGSTOP')
      const client = await rawConnect(node.mqttPort, {})
      await until('the link is full', async () => {
        for (let sent = 0; sent < 10_000; sent++) client.sendPublish({ topic: 'readings', payload: 'r'.repeat(200) })
        await client.expectSilence()
        return await node.metric('flockmq_messages_dropped_total')
      })
      client.drop()
    },
  },
  {
    holder: "the console's topic tree, with topics of 500 bytes",
    mebibytesMax: 24,
    async fill(node) {
      await node.call('GET', '/tenants/default/topics')
      await publishAll(node, 20_000, (index) => wide(index, 500))
    },
  },
  {
    holder: 'recent events, with user names of 60 KiB',
    mebibytesMax: 8,
    fill: (node) =>
      visitAll(300, async (index) => {
        const client = await rawConnect(node.mqttPort, { username: wide(index, 60 * KIB) })
        await client.publish('topic', '', { qos: 1 })
        client.drop()
      }),
  },
  {
    holder: 'recent events, with refused client ids of 60 KiB',
    mebibytesMax: 8,
    fill: (node) =>
      visitAll(500, async (index) => {
        const client = await RawClient.open(node.mqttPort, 5)
        client.send(wire.connect({ clientId: wide(index, 60 * KIB), username: wide(index, 60 * KIB) }))
        await client.expect('connack', { reasonCode: 0x85 })
        client.drop()
      }),
  },
  {
    holder: 'the flap guard, with client ids of 1 KiB',
    mebibytesMax: 12,
    set: ['mqtt.flapping.enabled=true'],
    fill: (node) =>
      visitAll(10_000, async (index) => (await rawConnect(node.mqttPort, { clientId: wide(index, KIB) })).drop()),
  },
  {
    holder: 'the state of 10,000 tenants that have left',
    // The histories of 100 tenants take 13 MiB of buffers.
    mebibytesMax: 36,
    engine: 'rocksdb',
    fill: (node) =>
      visitAll(10_000, async (index) => {
        const client = await rawConnect(node.mqttPort, { username: `${String(index).padEnd(64, 't')}/user` })
        await client.publish('topic', '', { qos: 1, retain: true })
        await client.disconnect()
      }),
  },
  {
    holder: "the engine's read cache, deferred writes and the Raft log, with retained messages",
    mebibytesMax: 20,
    engine: 'rocksdb',
    fill: (node) =>
      visitAll(50, async (index) => {
        const client = await rawConnect(node.mqttPort, {})
        for (let sent = 0; sent < 1_000; sent++)
          await client.publish(`${index}/${wide(sent, 200)}`, 'x'.repeat(200), { qos: 1, retain: true })
        await client.disconnect()
      }),
  },
]

for (const { holder, mebibytesMax, fill, isInCi, ...options } of ROWS) {
  test(`a heap of 128 MiB holds ${holder}`, { tags: isInCi ? [] : ['long'] }, async () => {
    await using(async (fleet) => {
      const node = fleet.add([], { env: SMALL_HEAP, ...options })
      await node.start()
      await node.ready()
      const before = await liveBytes(node)
      await fill(node, fleet)
      // Some of the state goes with the node's periodic checks.
      let grown = 0
      await until(
        () => `the node has grown by at most ${mebibytesMax} MiB, and not by ${grown}`,
        async () => (grown = ((await liveBytes(node)) - before) / MIB) <= mebibytesMax,
      )
    })
  })
}

test.skipIf(!canLimitMemory())('a node with 512 MiB holds all kinds of topics', { tags: 'long' }, async () => {
  const cgroup = new MemoryCgroup(512 * MIB)
  await using(async (fleet) => {
    const node = fleet.add([], { prefix: cgroup.launcher, engine: 'rocksdb' })
    await node.start()
    await node.ready()
    await publishAll(node, 40_000, (index) => wide(index, 256))
    await publishAll(node, 800, (index) => wide(index, 60 * KIB))
    await publishAll(node, 30_000, (index) => Array.from({ length: 121 }, (_, depth) => index * 121 + depth).join('/'))
    expect(cgroup.takePeakBytes() / MIB).toBeLessThan(256)
  }).finally(() => cgroup.remove())
})
