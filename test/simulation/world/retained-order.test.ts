import type { QoS } from 'mqtt-packet'
import { beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { inboxStart } from '../../../src/inbox/store/schema.ts'
import { within } from '../../../src/kv/engine/bytes.ts'
import { LiveBarrier } from '../../../src/mqtt/outbound/live-barrier.ts'
import { topicKey } from '../../../src/retain/index.ts'
import type { Machine } from './node.ts'
import { connected, numbers, PERSISTENT_SESSION, type ScriptedClient, TENANT } from './scripted-client.ts'
import { spreadCluster, THIRDS, until } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

const ANY_QOS = [0, 1, 2] as const
const VALUES = numbers(80)

let it: BrokerWorld
/** The link between `origin` and `far` is slow. `between` has fast links to both. */
let origin: Machine
let far: Machine
let between: Machine
let runs = 0

beforeAll(async () => {
  it = await spreadCluster(1)
  ;[origin, far, between] = it.machines as [Machine, Machine, Machine]
  await until(it, () => between.node!.ranges.led('retain').length > 0 && far.node!.ranges.led('inbox').length > 0)
  it.wires.slow(origin.rpcAddress, far.rpcAddress, { delayMs: 40, lossPercent: 0 })
  it.wires.slow(far.rpcAddress, origin.rpcAddress, { delayMs: 40, lossPercent: 0 })
})

/** Returns a new topic whose retained message `between` stores, and a new client id whose session `far` stores. */
function names(): { topic: string; id: string } {
  const tenant = TENANT as TenantId
  const ledBy = ({ node }: Machine, service: 'inbox' | 'retain', keyOf: (name: string) => Uint8Array) =>
    THIRDS.find((name) => node!.ranges.led(service).some((range) => within(keyOf(name), range)))!
  return {
    topic: ledBy(between, 'retain', (name) => topicKey(tenant, name)) + ++runs,
    id: ledBy(far, 'inbox', (name) => inboxStart(tenant, name as InboxId)) + runs,
  }
}

function publishRetained(publisher: ScriptedClient, topic: string, payload: string, qos: QoS): void {
  if (qos === 0) publisher.send({ cmd: 'publish', topic, payload, qos, retain: true, dup: false })
  else void publisher.publish(topic, payload, { qos, retain: true })
}

/** Subscribes every kind of client on every node to a rising counter. Returns those that saw a fall, a repeat or a gap. */
async function misled(published: QoS): Promise<string[]> {
  const { topic, id } = names()
  const subscribers: { kind: string; qos: QoS; client: ScriptedClient }[] = []
  for (const machine of it.machines) {
    for (const [session, fields] of Object.entries({ clean: {}, persistent: PERSISTENT_SESSION })) {
      for (const qos of ANY_QOS) {
        const kind = `${session} at QoS ${qos} on ${machine.name}`
        subscribers.push({ kind, qos, client: await connected(it, machine, { id: `${id} ${kind}`, ...fields }) })
      }
    }
  }
  const publisher = await connected(it, origin, { id })
  for (const value of VALUES) {
    publishRetained(publisher, topic, value, published)
    if (value === '5') for (const { client, qos } of subscribers) void client.subscribe(topic, qos)
    await it.world.run(10)
  }
  await until(it, () => subscribers.every(({ client }) => client.got.includes(VALUES.at(-1)!)))
  await it.world.run(500)
  for (const { client } of subscribers) client.leave('disconnect')
  const isMisled = ({ got }: ScriptedClient) => got.join() !== VALUES.slice(Number(got[0])).join()
  return subscribers.filter(({ client }) => isMisled(client)).map(({ kind, client }) => `${kind}: ${client.got}`)
}

test.each(ANY_QOS)('a retained counter that is published at QoS %i never falls for a new subscriber', async (qos) => {
  expect(await misled(qos)).toEqual([])
})

test('without the barrier, the counter falls for clean and persistent subscribers', async () => {
  const planted = vi.spyOn(LiveBarrier.prototype, 'arrived').mockReturnValue(null)
  onTestFinished(() => planted.mockRestore())
  const kinds = (await misled(1)).map((line) => line.slice(0, line.indexOf(' on ')))
  expect(kinds).toEqual(expect.arrayContaining(['clean at QoS 1', 'persistent at QoS 0', 'persistent at QoS 1']))
})

test('a retained message at QoS 0 follows the backlog of a resumed session', async () => {
  const { topic, id } = names()
  const before = await connected(it, far, { id, filters: [topic], ...PERSISTENT_SESSION })
  before.leave('disconnect')
  const publisher = await connected(it, between, { id: `${id} publisher` })
  const backlog = numbers(400)
  for (const value of backlog) await it.world.resolve(publisher.publish(topic, value, { retain: value === '399' }))
  const subscriber = await connected(it, origin, { id, ...PERSISTENT_SESSION })
  await it.world.resolve(subscriber.subscribe(topic, 0))
  expect(subscriber.got.length).toBeLessThan(backlog.length)
  await until(it, () => subscriber.got.length >= backlog.length)
  expect(subscriber.got.slice(0, backlog.length)).toEqual(backlog)
})

test('a stalled node delays a recent retained message, but does not withhold it', async () => {
  const { topic, id } = names()
  const client = await connected(it, between, { id, filters: [topic] })
  await it.world.resolve(client.publish(topic, 'on', { retain: true }))
  await it.world.run(1_000)
  origin.process.pause()
  await it.world.resolve(client.subscribe(topic))
  // The read waits 1 s for the node's writes, and then 5 s for its deliveries.
  await until(it, () => client.got.length > 1, 7_000)
  expect(client.got).toEqual(['on', 'on'])
})
