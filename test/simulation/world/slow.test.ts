/** Slow is not dead: while no other node would serve a client better, it waits and stays connected. */
import { expect, test } from 'vitest'
import type { Machine } from './node.ts'
import { type Answer, CLOSED, connected, ScriptedClient } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

const DEVICES = 12
const SYNC_MS = 8_000

function willOf(id: string) {
  return { topic: `status/${id}`, payload: Buffer.from('offline'), qos: 1, retain: true } as const
}

/** Connects MQTT 3.1.1 devices with wills to all nodes, and a persistent back end that receives their messages. */
async function setUp(seed: number) {
  const it = await settledCluster(seed, 3)
  const fields = { protocolVersion: 4, clean: false } as const
  const backEnd = await connected(it, followerOf(it), { id: 'back-end', filters: ['data/#', 'status/#'], ...fields })
  const devices: ScriptedClient[] = []
  for (let i = 0; i < DEVICES; i++) {
    const id = `d${i}`
    devices.push(await connected(it, it.machines[i % 3]!, { id, will: willOf(id), ...fields, clean: i % 2 === 0 }))
  }
  return { it, backEnd, devices }
}

type Scene = Awaited<ReturnType<typeof setUp>>

function leaderOf({ up }: BrokerWorld, service: 'inbox' | 'dist' = 'inbox'): Machine {
  return up.find(({ node }) => node!.ranges.led(service).length > 0)!
}

function followerOf(it: BrokerWorld): Machine {
  return it.up.find((machine) => machine !== leaderOf(it))!
}

/** Makes every sync of the machine's disk take this long. Returns a function that ends the delay of later syncs. */
function slowDisk({ world }: BrokerWorld, { process, disk }: Machine, syncMs: number): () => void {
  const engine = process.disk(disk)
  const write = engine.write.bind(engine)
  engine.write = (batch) =>
    batch.sync ? new Promise((resolve) => void world.clock.after(syncMs, () => resolve(write(batch)))) : write(batch)
  return () => {
    engine.write = write
  }
}

/** Has each device publish every 3 s for `ms`, and returns the pending acknowledgements. */
async function publishFor({ it, devices }: Scene, ms: number): Promise<Promise<Answer>[]> {
  const answers: Promise<Answer>[] = []
  const stepMs = 3_000 / devices.length
  for (let i = 0; i * stepMs < ms; i++) {
    const device = devices[i % devices.length]!
    if (!device.closed) answers.push(device.publish('data/x', `${it.world.elapsedMs}`))
    await it.world.run(stepMs)
  }
  return answers
}

/** Every publish is acknowledged and delivered, and no device is disconnected. Returns the longest wait in ms. */
async function expectAllServed({ it, devices, backEnd }: Scene, pending: Promise<Answer>[]): Promise<number> {
  const answers = await it.world.resolve(Promise.all(pending))
  await it.world.run(3_000)
  expect([...devices, backEnd].filter(({ closed }) => closed)).toHaveLength(0)
  expect(answers.filter(({ code }) => code !== 0)).toEqual([])
  expect(new Set(backEnd.got.filter((payload) => payload !== 'offline')).size).toBe(answers.length)
  return Math.max(...answers.map(({ tookMs }) => tookMs))
}

test('when all disks take 8 s for a sync, requests are answered late, and the leaders stay', async () => {
  const scene = await setUp(1)
  const { it, devices } = scene
  const termsOf = () => it.machines.map(({ node }) => node!.ranges.store.ranges().map(({ term }) => term))
  const terms = termsOf()
  const ends = it.machines.map((machine) => slowDisk(it, machine, SYNC_MS))
  const pending = await publishFor(scene, 6_000)
  const [subscriber, other] = [devices[1]!, devices[3]!]
  const requests = [subscriber.subscribe('cmd/1'), other.unsubscribe('cmd/3')]
  pending.push(other.publish('data/x', 'exactly once', { qos: 2 }))
  pending.push(...(await publishFor(scene, 39_000)))
  for (const end of ends) end()
  expect((await it.world.resolve(Promise.all(requests))).map(({ code }) => code)).toEqual([1, 0])
  await it.world.resolve(Promise.all(pending))
  expect(termsOf()).toEqual(terms)
  expect(await expectAllServed(scene, pending)).toBeGreaterThan(SYNC_MS)
  expect(scene.backEnd.got).not.toContain('offline')
})

test("when only the inbox leader's disk is slow, no publish waits for it", async () => {
  const scene = await setUp(2)
  const slow = leaderOf(scene.it)
  slowDisk(scene.it, slow, SYNC_MS)
  const pending = await publishFor(scene, 30_000)
  expect(await expectAllServed(scene, pending)).toBeLessThan(SYNC_MS)
  expect(scene.backEnd.got).not.toContain('offline')
})

test.each<[number, string, number[]]>([
  [1_000, 'at random times', []],
  [2_500, 'at random times', []],
  [1_000, 'two of them together', [0, 0, 500]],
  [500, 'two of them together', [300, 100, 100]],
  [2_500, 'two of them together', [0, 1_000, 0]],
])('when every node runs for a tenth of each %i ms, %s, no client is disconnected', async (ms, _, startsMs) => {
  const scene = await setUp(3)
  const { world, machines } = scene.it
  const endMs = world.elapsedMs + 22_000
  for (const { process, index } of machines) {
    const cycle = () => {
      if (world.elapsedMs >= endMs) return
      process.pause()
      world.clock.after(0.9 * ms, () => process.resume())
      world.clock.after(ms, cycle)
    }
    world.clock.after(startsMs[index] ?? world.random.below(ms), cycle)
  }
  await expectAllServed(scene, await publishFor(scene, 24_000))
  expect(scene.backEnd.got).not.toContain('offline')
})

test('when all processes are frozen for longer than a lease, their connections resume', async () => {
  const scene = await setUp(4)
  const { world, machines } = scene.it
  const pending = await publishFor(scene, 1_000)
  for (const { process } of machines) process.pause()
  await world.run(15_000)
  for (const { process } of machines) process.resume()
  await world.run(12_000)
  await expectAllServed(scene, pending)
  expect(scene.backEnd.got).not.toContain('offline')
})

test('when the leader is killed and the election is slow, the clients of the other nodes stay and get PINGRESP', async () => {
  const scene = await setUp(5)
  const { it, devices } = scene
  const victim = leaderOf(it)
  const survivors = devices.filter(({ line }) => line.machine !== victim)
  const ends = it.machines.map((machine) => slowDisk(it, machine, 4_000))
  it.kill(victim)
  // The dead node's devices return immediately. Their CONNECTs time out, which must not affect the others.
  for (const [i, device] of devices.entries()) {
    if (survivors.includes(device)) continue
    void new ScriptedClient(it, it.up[i % 2]!, 4).connect(`d${i}`, { clean: false, will: willOf(`d${i}`) })
  }
  const rest = { ...scene, devices: survivors }
  const pending = await publishFor(rest, 9_000)
  for (const device of survivors) device.send({ cmd: 'pingreq' })
  await it.world.run(1_000)
  expect(it.up.map(({ node }) => node!.dataPlane.parts.inbox.stats().leasesHeld)).toEqual([0, 0])
  expect(survivors.map(({ pingResponses }) => pingResponses)).toEqual(survivors.map(() => 1))
  await it.world.run(6_000)
  for (const end of ends) end()
  await expectAllServed(rest, pending)
})

test.each([true, false])(
  'a close during a pause comes after the packets before it (DISCONNECT: %s)',
  async (disconnects) => {
    const { it, devices, backEnd } = await setUp(6)
    const device = devices[1]!
    const ends = it.machines.map((machine) => slowDisk(it, machine, 2_000))
    // The publish waits for the SUBSCRIBE, which pauses reads.
    void device.subscribe('cmd/1')
    void device.publish('data/x', 'first')
    await it.world.run(1_500)
    void device.publish('data/x', 'last')
    if (disconnects) device.send({ cmd: 'disconnect' })
    device.line.end()
    await it.world.run(500)
    // After a DISCONNECT, the broker's close confirms that the will is withdrawn.
    if (disconnects) expect(device.closed).toBe(false)
    for (const end of ends) end()
    await it.world.run(10_000)
    expect(backEnd.got).toEqual(disconnects ? ['first', 'last'] : ['first', 'last', 'offline'])
  },
)

test('a node that is cut off refuses a publish within 5 s, answers no ping, and closes idle clients with its lease', async () => {
  const { it, devices } = await setUp(7)
  const isolated = leaderOf(it)
  const [publisher, idle] = devices.filter(({ line }) => line.machine === isolated) as [ScriptedClient, ScriptedClient]
  const plain = await connected(it, isolated, { id: 'plain', protocolVersion: 4 })
  it.isolate(isolated)
  const answers = Promise.all([publisher, plain].map((client) => client.publish('data/x', 'refused')))
  await it.world.run(3_000)
  idle.send({ cmd: 'pingreq' })
  await it.world.run(2_000)
  expect(plain.closed).toBe(true)
  await it.world.run(4_500)
  expect((await answers).map(({ code }) => code)).toEqual([CLOSED, CLOSED])
  expect([idle.closed, idle.pingResponses]).toEqual([true, 0])
})

test.each([
  [8_000, 'gets the acknowledged messages'],
  [20_000, 'is disconnected'],
])('a clean subscriber on a node that is stopped for %i ms %s', async (ms, outcome) => {
  const it = await settledCluster(8, 3)
  const stopped = it.machines.find((machine) => machine !== leaderOf(it) && machine !== leaderOf(it, 'dist'))!
  const subscriber = await connected(it, stopped, { id: 'subscriber', filters: ['live'], protocolVersion: 4 })
  const publisher = await connected(it, leaderOf(it), { id: 'publisher', protocolVersion: 4 })
  stopped.process.pause()
  const sent: string[] = []
  const answers: Promise<Answer>[] = []
  while (sent.length * 200 < ms) {
    sent.push(`m${sent.length}`)
    answers.push(publisher.publish('live', sent.at(-1)!))
    await it.world.run(200)
  }
  expect(it.nodeLosses.consideredDead(leaderOf(it), stopped, { fromMs: 0, untilMs: it.world.elapsedMs })).toBe(true)
  stopped.process.resume()
  await it.world.run(6_000)
  expect((await Promise.all(answers)).filter(({ code }) => code !== 0)).toEqual([])
  expect(subscriber.closed).toBe(outcome === 'is disconnected')
  expect(subscriber.got).toEqual(subscriber.closed ? sent.slice(0, subscriber.got.length) : sent)
})
