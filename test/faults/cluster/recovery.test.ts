import { rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type IClientOptions, type MqttClient } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { smallDisk } from '../../modules/kv/engine/small-disk.ts'
import { accepted } from '../../support/accepted.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

// What clients see of a cluster of real processes while it has a temporary fault.

type Nodes = [NodeProcess, NodeProcess, NodeProcess]
const MIB = 1024 * 1024

interface Client {
  mqtt: MqttClient
  payloads: string[]
}

function open(node: NodeProcess, clientId: string, options: IClientOptions = {}): Client {
  const url = `mqtt://${node.listener('tcp')}`
  const mqtt = connect(url, { clientId, protocolVersion: 4, reconnectPeriod: 0, ...options })
  const payloads: string[] = []
  mqtt.on('message', (_topic, payload) => payloads.push(String(payload)))
  onTestFinished(() => void mqtt.end(true))
  return { mqtt, payloads }
}

async function connected(node: NodeProcess, clientId: string, options: IClientOptions = {}): Promise<Client> {
  const client = open(node, clientId, options)
  await accepted(client.mqtt)
  return client
}

function withWill(clientId: string): IClientOptions {
  return { will: { topic: `status/${clientId}`, payload: Buffer.from(`${clientId} offline`), qos: 1, retain: true } }
}

async function settled(fleet: Fleet): Promise<Nodes> {
  await fleet.replicated(3)
  await fleet.gatesOpen()
  return fleet.nodes as Nodes
}

test('clients of a killed node return at their first attempt; without a quorum, a subscriber is closed and retries', async () => {
  await using(async (fleet) => {
    await fleet.star(3)
    // The first node founded the cluster and leads its ranges.
    const [a, b, c] = await settled(fleet)
    const watcher = await connected(c, 'watcher')
    await watcher.mqtt.subscribeAsync('status/+', { qos: 1 })
    const devices = [true, false].map((clean) => ({ id: clean ? 'clean' : 'persistent', clean }))
    for (const { id, clean } of devices) await connected(a, id, { clean, ...withWill(id) })

    await a.kill()
    const reconnect = async ({ id, clean }: (typeof devices)[number]) => {
      const { mqtt } = await connected(b, id, { clean, ...withWill(id) })
      await mqtt.publishAsync(`status/${id}`, `${id} online`, { qos: 1, retain: true })
      await mqtt.endAsync()
    }
    // That they return before the lease ends is checked in simulated time: see test/simulation/world/takeover.test.ts.
    await Promise.all(devices.map(reconnect))
    await until('the wills and the new states arrive', async () => watcher.payloads.length >= 4)
    for (const { id } of devices) {
      expect(watcher.payloads.filter((payload) => payload.startsWith(id))).toEqual([`${id} offline`, `${id} online`])
    }

    await b.kill()
    const device = open(c, 'device', { reconnectPeriod: 100, resubscribe: false })
    const granted: unknown[] = []
    let closes = 0
    device.mqtt.on('connect', () => device.mqtt.subscribe('status/clean', { qos: 1 }, () => {}))
    device.mqtt.on('packetreceive', (packet) => packet.cmd === 'suback' && granted.push(...packet.granted))
    device.mqtt.on('close', () => closes++)
    await until('the connection is closed', async () => closes > 0)
    expect(granted).toEqual([])
    await Promise.all([a.start(), b.start()])
    await until('the retained message arrives', async () => device.payloads.includes('clean online'))
    expect(new Set(granted)).toEqual(new Set([1]))
  })
})

test('with almost full disks, a reader with a will resubscribes and drains its queue', async ({ skip }) => {
  const disk = smallDisk(200) ?? skip('This user may not mount a tmpfs')
  await using(async (fleet) => {
    const onDisk = (name: string) => ['--data', join(disk, name), '--set', 'store.engine=lmdb']
    const first = fleet.add(onDisk('a'))
    await first.start()
    await Promise.all(['b', 'c'].map((name) => fleet.add([...onDisk(name), '--seed', first.address]).start()))
    const [a, b, c] = await settled(fleet)
    const options = { clean: false, ...withWill('reader') }
    const filters = ['queue', '$share/group/jobs']
    const before = await connected(b, 'reader', options)
    await before.mqtt.subscribeAsync(filters, { qos: 1 })
    await before.mqtt.endAsync()
    const publisher = await connected(a, 'publisher')
    const payloads = Array.from({ length: 10 }, (_, i) => String(i))
    for (const [i, payload] of payloads.entries()) {
      await publisher.mqtt.publishAsync(i < 5 ? 'queue' : 'jobs', payload, { qos: 1 })
    }

    const { bavail, bsize } = statfsSync(disk)
    const filler = join(disk, 'filler')
    writeFileSync(filler, new Uint8Array(bavail * bsize - 30 * MIB))
    await until('all disks are almost full', async () =>
      fleet.nodes.every(({ allOutput }) => /MiB are free/.test(allOutput)),
    )
    const reader = await connected(c, 'reader', options)
    expect((await reader.mqtt.subscribeAsync(filters, { qos: 1 })).map(({ qos }) => qos)).toEqual([1, 1])
    await until('the queue is delivered', async () => reader.payloads.length >= 10)
    expect(reader.payloads.toSorted()).toEqual(payloads)
    await until('the acknowledged messages are deleted', async () => {
      const queued = await Promise.all(fleet.nodes.map((node) => node.metric('flockmq_inbox_queued_messages')))
      return queued.every((count) => count === 0)
    })
    expect(reader.mqtt.connected).toBe(true)
    rmSync(filler)
  })
})
