/**
 * Runs a mixed load in which every client id, topic and filter is new, and checks that the node's memory and disk level
 * off. It takes 30 minutes. `SOAK_MIB=512` limits the node's memory.
 */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import * as wire from '../../clients/conformance/wire.ts'
import { Fleet } from '../../support/fleet.ts'
import { liveBytes, MEMORY_PROBE } from '../../support/live-memory.ts'
import { MemoryCgroup } from '../../support/memory-cgroup.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { Peer, subscribeAll, upTo } from './peer.ts'
import { MIB } from './small-node.ts'

/** A third of it is longer than the write-ahead log takes to fill up and be deleted. */
const MINUTES = 30
const CLIENTS = 4_000
/** A round lasts a second, unless the machine is slow. */
const PER_ROUND = { replaced: 20, publishes: 200, resubscribed: 10, unheard: 2_000 }
/** Sessions and retained messages expire after this time, so that the stored data is bounded. */
const EXPIRY_SECONDS = 20
const IMAGE = randomBytes(200_000)
/** Runs `main.js` as the `flockmq` command does, with its heap flags. */
const LAUNCHER = ['sh', '-c', 'PATH="$(dirname "$1"):$PATH" && shift && exec "$@"', 'launcher']

/** The clients are in eight tenants. A third is persistent, a fifth has a will, and one in 50 joins a group. */
async function arrive(node: NodeProcess, id: number): Promise<Peer> {
  const peer = await Peer.connect(node, {
    clientId: `device-${id}`,
    username: `tenant-${id % 8}/device`,
    ...(id % 3 === 0 ? { clean: false, properties: { sessionExpiry: EXPIRY_SECONDS } } : { version: id % 2 ? 4 : 5 }),
    ...(id % 5 === 0 && { will: { topic: `wills/${id}`, payload: 'gone', qos: 1 } }),
  })
  peer.subscribe([`devices/${id}/#`, ...(id % 50 === 0 ? ['$share/workers/jobs/#'] : [])])
  return peer
}

function publish(peer: Peer, id: number, serial: number): void {
  const qos = serial % 3
  // The receiver is in the same tenant. It may be offline or gone.
  const topic = serial % 7 === 0 ? `jobs/${serial}` : `devices/${Math.max(0, id - 8 * (serial % 100))}/${serial}`
  const retain = peer.version === 5 && serial % 10 === 0
  const payload = serial % 61 === 0 ? IMAGE : IMAGE.subarray(serial % 1_000, (serial % 1_000) + 200)
  const properties = { messageExpiry: EXPIRY_SECONDS }
  peer.send(
    wire.publish({ version: peer.version, topic, qos, retain, payload, properties, packetId: 1 + (serial % 65_535) }),
  )
}

function diskBytes({ data }: NodeProcess): number {
  const files = readdirSync(data, { recursive: true, encoding: 'utf8' })
  return files.reduce((sum, file) => sum + (statSync(join(data, file), { throwIfNoEntry: false })?.size ?? 0), 0)
}

async function measure(node: NodeProcess, disk: number) {
  const metric = await node.scrape()
  const anonymous = Number(/^RssAnon:\s*(\d+)/m.exec(readFileSync(`/proc/${node.pid}/status`, 'utf8'))![1]) * 1024
  return { anonymous, reservedHeap: metric('nodejs_heap_size_total_bytes'), live: await liveBytes(node), disk }
}

test('memory and disk level off under churn', { tags: 'long', timeout: (3 * MINUTES + 10) * 60_000 }, async () => {
  const group = process.env.SOAK_MIB ? new MemoryCgroup(Number(process.env.SOAK_MIB) * MIB) : null
  const fleet = new Fleet({ engine: 'auto', env: { NODE_OPTIONS: MEMORY_PROBE }, prefix: group?.launcher ?? LAUNCHER })
  onTestFinished(() => fleet.end().then(() => group?.remove()))
  const [node] = await fleet.star(1)
  await fleet.ready()
  const samples = [await measure(node, diskBytes(node))]
  const clients: Peer[] = []
  while (clients.length < CLIENTS)
    clients.push(...(await Promise.all(upTo(100).map((i) => arrive(node, clients.length + i)))))
  const backEnd = await Peer.connect(node, { clientId: 'back-end', username: 'tenant-0/app', clean: false, version: 4 })
  await subscribeAll(node, [backEnd], () => '#')
  let [oldest, serial, diskPeak] = [0, 0, 0]
  for (let round = 1; round <= MINUTES * 60; round++) {
    const paced = delay(1_000)
    for (const [i, peer] of clients.splice(0, PER_ROUND.replaced).entries()) {
      if (i % 2) peer.socket.resetAndDestroy()
      else peer.socket.end(wire.disconnect())
    }
    oldest += PER_ROUND.replaced
    clients.push(...(await Promise.all(upTo(PER_ROUND.replaced).map((i) => arrive(node, oldest + clients.length + i)))))
    for (const _ of upTo(PER_ROUND.publishes)) {
      const at = (++serial * 7_919) % CLIENTS
      publish(clients[at], oldest + at, serial)
    }
    for (const i of upTo(PER_ROUND.resubscribed)) {
      const peer = clients[(serial + i * 397) % CLIENTS]
      peer.subscribe([`calls/${serial}/${i}/+`])
      peer.send(wire.unsubscribe({ version: peer.version, filters: [`calls/${serial}/${i}/+`] }))
    }
    // Topics without a subscriber fill the caches within minutes.
    const unheard = upTo(PER_ROUND.unheard).map((i) => ({ topic: `unheard/${round}/${i}`, qos: 0 }))
    clients.at(-1).publish(unheard)
    await node.call('POST', '/tenants/tenant-0/publish', { topic: `api/${serial}`, payload: 'on', qos: 1 })
    await paced
    // The write-ahead log grows and is deleted within minutes, so one sample a minute would miss its peak.
    diskPeak = Math.max(diskPeak, diskBytes(node))
    if (round % 60 !== 0) continue
    samples.push(await measure(node, diskPeak))
    diskPeak = 0
    const sizes = Object.entries(samples.at(-1)).map(([name, bytes]) => `${name} ${Math.round(bytes / MIB)} MiB`)
    console.log(`minute ${round / 60}: ${sizes.join(', ')}`)
  }
  expect(clients.filter(({ isClosed }) => isClosed)).toEqual([])
  // Caches and the write-ahead log fill up to their bounds in the first third.
  const third = MINUTES / 3
  const peak = (key: string, from: number) =>
    Math.max(...samples.slice(from + 1, from + 1 + third).map((each) => each[key]))
  for (const key of ['anonymous', 'live', 'disk'])
    expect(peak(key, 2 * third), key).toBeLessThan(1.1 * peak(key, third))
})
