/** Backpressure by the policy `refuse`, and the limits of offline sessions, on three simulated nodes. */
import type { IConnectPacket } from 'mqtt-packet'
import { beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

const V3 = { protocolVersion: 4, clean: false } as const
const REFUSING = { queueMessagesMax: 100, queueDropPolicy: 'refuse' } as const
/** A burst's first publishes are routed before the node knows their queue. */
const BURST = 32
let it: BrokerWorld
let tenant: TenantId
let tenants = 0

beforeAll(async () => {
  it = await settledCluster(1, 3)
})

beforeEach(() => {
  tenant = `t${++tenants}` as TenantId
})

const numbers = (count: number, prefix = '') => Array.from({ length: count }, (_, i) => prefix + i)
const wait = (ms: number) => it.world.resolve(new Promise<void>((resolve) => void it.world.clock.after(ms, resolve)))
const until = (isDone: () => boolean) => it.world.runUntil(isDone, 100_000)

function configure(settings: Partial<TenantSettings>, machines = it.up): void {
  for (const { node } of machines) node!.settings.set(tenant, settings)
}

function connect(id: string, node: number, fields: Partial<IConnectPacket> & { filters?: string[] } = {}) {
  return connected(it, it.up[node]!, { id, username: `${tenant}/u`, keepalive: 0, ...fields })
}

/** Connects a persistent consumer that works on one message at a time. */
async function consume(filter: string, workMs: number, qos: 1 | 2 = 1, fields: Partial<IConnectPacket> = V3) {
  const client = Object.assign(await connect('consumer', 1, fields), { acknowledges: false, finished: 0 })
  let busyUntilMs = 0
  client.onPublish = (packet) => {
    if (workMs === Infinity) return
    busyUntilMs = Math.max(busyUntilMs, it.world.elapsedMs) + workMs
    it.world.at(busyUntilMs, () => {
      client.finished++
      client.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId: packet.messageId! })
    })
  }
  await it.world.resolve(client.subscribe(filter, qos))
  return client
}

async function abandon(filter = 't'): Promise<void> {
  ;(await consume(filter, 0)).leave('disconnect')
  await wait(200)
}

/** Sends all payloads without waiting, and returns the reason codes. */
async function publish(client: ScriptedClient, payloads: string[], qos: 1 | 2 = 1): Promise<number[]> {
  const answers = await it.world.resolve(Promise.all(payloads.map((each) => client.publish('t', each, { qos }))))
  return answers.map(({ code }) => code)
}

async function counts(): Promise<[queued: number, dropped: number]> {
  await wait(100)
  const head = await it.world.resolve(
    it.up[0]!.node!.dataPlane.parts.inbox.head({ tenant, inbox: 'consumer' as InboxId }),
  )
  return [head!.queuedMessages, head!.droppedMessages!]
}

describe('a slow queue slows its publishers, and every subscriber gets each message once', () => {
  const cases = [
    ['MQTT 3.1.1', 't', V3, 1, 1, 1_500],
    ['a group, MQTT 5 and QoS 2 on three nodes', '$oshare/g/t', PERSISTENT_SESSION, 2, 3, 120],
    ['MQTT 5', 't', {}, 1, 1, 1_500],
    ['QoS 2', 't', V3, 2, 1, 1_500],
    ['QoS 2 from a clean session', 't', { protocolVersion: 4 }, 2, 1, 500],
    ['an unordered group', '$share/g/t', V3, 1, 1, 1_500],
    ['three nodes', 't', V3, 1, 3, 500],
  ] as const
  test.each(fewerInCi(cases, 2))('%s', async (_, filter, fields, qos, nodes, count) => {
    configure(REFUSING)
    const consumer = await consume(filter, 2, qos)
    const other = await connect('other', 2, { filters: ['t'] })
    let aheadMax = 0
    other.onPublish = () => {
      aheadMax = Math.max(aheadMax, other.got.length - consumer.finished)
    }
    const publishers: ScriptedClient[] = []
    for (let i = 0; i < nodes; i++) publishers.push(await connect(`p${i}`, i, fields))
    const answers = publishers.flatMap((each, i) => numbers(count, `${i}:`).map((n) => each.publish('t', n, { qos })))
    expect((await it.world.resolve(Promise.all(answers))).filter(({ code }) => code !== 0)).toEqual([])
    await until(() => consumer.finished >= nodes * count)
    for (const [i, { closed }] of publishers.entries()) {
      expect(closed).toBe(false)
      for (const { got } of [consumer, other])
        expect(got.filter((n) => n.startsWith(`${i}:`))).toEqual(numbers(count, `${i}:`))
    }
    expect(aheadMax).toBeLessThanOrEqual(nodes * (100 + BURST))
  })
})

test.each([
  ['t', 10_000],
  ['$share/g/t', 10_000],
])('a client drains the queue of %s that it fills, with payloads of %i bytes', async (filter, bytes) => {
  configure({ ...REFUSING, queueMessagesMax: 50 })
  const client = await consume(filter, 1)
  const payloads = numbers(300).map((each) => each.padEnd(bytes))
  expect(new Set(await publish(client, payloads))).toEqual(new Set([0]))
  await until(() => client.finished >= 300)
  expect(client.got.map((each) => each.trim())).toEqual(numbers(300))
})

test('a stuck queue refuses after 30 s, answers pings until then, and causes no duplicates', async () => {
  configure(REFUSING)
  await consume('t', Infinity)
  const other = await connect('other', 2, { filters: ['t', 'free'] })
  const publisher = await connect('p', 0, V3)
  const payloads = numbers(1_500).map((each) => each.padEnd(100))
  const answers = Promise.all(payloads.map((each, i) => publisher.publish(i === 1_000 ? 'free' : 't', each)))
  publisher.send({ cmd: 'pingreq' })
  await wait(500)
  expect(publisher.pingResponses).toBe(1)
  await wait(29_000)
  expect(publisher.closed).toBe(false)
  const accepted = (await it.world.resolve(answers)).filter(({ code }) => code === 0).length
  expect(accepted).toSatisfy((count) => count >= 100 && count <= 100 + BURST)
  for (let i = 0; i < 3; i++)
    expect(await publish(await connect('p', 0, V3), payloads.slice(accepted, 300))).not.toContain(0)
  expect(await publish(await connect('p5', 0), ['x'])).toEqual([0x97])
  expect(other.got).toEqual(payloads.slice(0, accepted))
  expect(await counts()).toEqual([accepted, 0])
})

test('a publisher needs no ping while its waiting publishes are acknowledged, but does afterwards', async () => {
  configure({ ...REFUSING, queueMessagesMax: 40 })
  await consume('t', 25)
  const publisher = await connect('p', 0, { ...V3, keepalive: 1 })
  expect(new Set(await publish(publisher, numbers(160)))).toEqual(new Set([0]))
  await wait(2_000)
  expect(publisher.closed).toBe(true)
})

test('QoS 2 publishes that wait when their connection breaks reach every subscriber once', async () => {
  configure({ ...REFUSING, queueMessagesMax: 10 })
  await consume('t', Infinity)
  const other = await connect('other', 2, { filters: ['t'] })
  const first = await connect('p', 0, V3)
  const answers = Promise.all(numbers(80).map((each) => first.publish('t', each, { qos: 2 })))
  await wait(500)
  first.leave('cut')
  const accepted = (await answers).filter(({ code }) => code === 0).length
  expect(accepted).toBeLessThan(80)
  const second = await connect('p', 0, V3)
  configure({})
  for (let i = accepted; i < 80; i++) void second.publish('t', String(i), { qos: 2, dup: true, messageId: i + 1 })
  await wait(1_000)
  expect([other.got, await counts()]).toEqual([numbers(80), [80, 0]])
})

test.each(['t', '$share/g/t'])('an abandoned queue of %s refuses until its policy is removed', async (filter) => {
  configure({ ...REFUSING, queueMessagesMax: 5 })
  await abandon(filter)
  const publisher = await connect('p', 0)
  const codes = []
  for (const each of numbers(6)) codes.push(...(await publish(publisher, [each])))
  expect(codes).toEqual([0, 0, 0, 0, 0, 0x97])
  configure({})
  await wait(500)
  expect(await publish(publisher, ['5'])).toEqual([0])
  const { got } = await connect('consumer', 1, V3)
  await wait(500)
  expect(got).toEqual(numbers(6))
})

describe('an offline session', () => {
  test.each(['oldest', 'newest'] as const)(
    'loses nothing once its limit is raised, with the policy %s',
    async (queueDropPolicy) => {
      configure({ queueMessagesMax: 10, queueDropPolicy })
      await abandon()
      await publish(await connect('p', 0), numbers(15))
      expect(await counts()).toEqual([10, 5])
      configure({ queueMessagesMax: 200, queueDropPolicy })
      for (const node of [2, 0]) await publish(await connect('p', node), numbers(95))
      expect(await counts()).toEqual([200, 5])
      await publish(await connect('p', 1), numbers(3))
      expect(await counts()).toEqual([200, 8])
    },
  )

  test('stops growing at a lowered limit, but keeps the size of its backlog', async () => {
    await abandon()
    const publisher = await connect('p', 0)
    await publish(publisher, numbers(50))
    configure({ queueMessagesMax: 10 })
    await publish(publisher, numbers(5))
    expect(await counts()).toEqual([50, 5])
  })

  test.each(['t', '$share/g/t'])('of %s keeps its limits if a node has outdated settings', async (filter) => {
    await abandon(filter)
    configure({ queueMessagesMax: 2 }, [it.up[0]!])
    const behind = vi.spyOn(it.up[0]!.node!.ranges, 'isCaughtUp').mockReturnValue(false)
    onTestFinished(() => behind.mockRestore())
    await publish(await connect('p', 0), numbers(50))
    const { got } = await connect('consumer', 1, V3)
    await wait(500)
    expect(got).toEqual(numbers(50))
  })
})
