/** The publishes of a closed connection, while a rate keeps them waiting. It delays no will, no next connection and no stop. */

import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { ApiPublisher } from '../../../src/features/messages/publisher.ts'
import { MqttServiceClient } from '../../../src/mqtt/client.ts'
import { ClientQueue } from '../../../src/mqtt/inbound/client-queue.ts'
import { fromMessageJson } from '../../../src/mqtt/message-json.ts'
import { type MqttServiceParts, MqttServiceServer } from '../../../src/mqtt/server.ts'
import { MQTT_SERVICE } from '../../../src/mqtt/service.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { connected, numbers, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const MIB = 1024 * 1024
let it: BrokerWorld
let tenants = 0

beforeAll(async () => {
  it = await settle(new BrokerWorld({ seed: 1, nodes: 3 }))
  for (const { node } of it.up) {
    const { settings, clock, mqtt, dataPlane, broker } = node!
    const publisher = new ApiPublisher({ ...dataPlane.parts, settings, clock, packetBytesMax: MIB })
    const parts = { sessions: mqtt.sessions, publisher } as unknown as MqttServiceParts
    broker.cluster.services.serve(MQTT_SERVICE, new MqttServiceServer(parts))
  }
})

async function tenantWith(extra: Partial<TenantSettings> = {}) {
  const tenant = `t${tenants++}` as TenantId
  const set = (settings: Partial<TenantSettings>) => {
    for (const { node } of it.up) node!.settings.set(tenant, { publishesPerSecondMax: 20, ...settings })
  }
  set(extra)
  const username = `${tenant}/u`
  const client = (id: string, fields: Partial<Parameters<typeof connected>[2]> = {}, at = 0) =>
    connected(it, it.machines[at]!, { id, username, ...fields })
  const watcher = await client('watcher', { filters: ['#'] })
  const drops = { count: 0 }
  it.onEvent = (_, event) => {
    if (event.type === 'message.dropped' && event.tenant === tenant && event.detail.reason === 'rate')
      drops.count += event.detail.count
  }
  return { tenant, username, set, client, watcher, drops }
}

function publishAll(client: ScriptedClient, payloads: readonly string[], topic = 'data', retain = false): void {
  for (const payload of payloads) client.send({ cmd: 'publish', topic, payload, qos: 0, retain, dup: false })
}

const willOf = (payload: string) => ({ topic: 'state', payload: Buffer.from(payload), qos: 1, retain: true }) as const

/** Sends a DISCONNECT that keeps the will, behind the client's publishes. */
async function leaveWithWill(client: ScriptedClient): Promise<void> {
  client.send({ cmd: 'disconnect', reasonCode: 4 })
  await it.world.run(300)
}

function adminClient(): MqttServiceClient {
  return new MqttServiceClient(it.machines[2]!.node!.broker.cluster.services)
}

describe.each([0, 1])('when the client returns on node %i', (at) => {
  test.each([
    ['a takeover', () => {}],
    ['a reset', (client: ScriptedClient) => client.leave('cut')],
    ['a DISCONNECT', (client: ScriptedClient) => client.leave('disconnect')],
  ])('after %s, an alarm does not wait for 3,000 readings, and their rest is counted', async (_, end) => {
    const { client, watcher, drops } = await tenantWith()
    const first = await client('c')
    publishAll(first, numbers(3_000))
    first.send({ cmd: 'pingreq' })
    await it.world.run(2_000)
    end(first)
    await it.world.run(100)
    const startMs = it.world.elapsedMs
    await it.world.resolve((await client('c', {}, at)).publish('data', 'alarm'))
    expect(it.world.elapsedMs - startMs).toBeLessThan(200)
    await it.world.run(2_000)
    expect(watcher.got).toEqual([...numbers(3_000 - drops.count), 'alarm'])
  })

  test('its publish does not wait for those that wait in the queue for a rate of writes', async () => {
    const { client, watcher, drops } = await tenantWith({ publishesPerSecondMax: 0, retainSetsPerSecondMax: 20 })
    const first = await client('c', PERSISTENT_SESSION)
    void first.subscribe('other')
    publishAll(first, numbers(500), 'data', true)
    first.leave('disconnect')
    await it.world.run(1_000)
    const { tookMs } = await it.world.resolve((await client('c', PERSISTENT_SESSION, at)).publish('data', 'alarm'))
    expect(tookMs).toBeLessThan(300)
    await it.world.run(2_000)
    expect(watcher.got).toEqual([...numbers(500 - drops.count), 'alarm'])
  })

  test('a delayed will that its Clean Start makes due does not wait for the backlog', async () => {
    const { client, watcher, drops } = await tenantWith()
    const will = { ...willOf('offline'), properties: { willDelayInterval: 600 } }
    const first = await client('c', { ...PERSISTENT_SESSION, will })
    publishAll(first, numbers(3_000))
    await leaveWithWill(first)
    await client('c', {}, at)
    await it.world.run(300)
    expect(watcher.got).toEqual([...numbers(3_000 - drops.count), 'offline'])
  })

  test('its retained will replaces what it had retained last', async () => {
    const { client, watcher, drops } = await tenantWith()
    const first = await client('c', { will: willOf('offline') })
    publishAll(first, numbers(120), 'state', true)
    await leaveWithWill(first)
    await client('c', {}, at)
    await it.world.run(8_000)
    expect(watcher.got).toEqual([...numbers(120 - drops.count), 'offline'])
    const late = await client('late', { filters: ['state'] })
    await it.world.run(500)
    expect(late.got).toEqual(['offline'])
  })

  test('each will follows the publishes of its own connection, without a further wait', async () => {
    const { client, watcher, drops } = await tenantWith()
    const first = await client('c', { will: willOf('will 1') })
    publishAll(first, numbers(60))
    await leaveWithWill(first)
    const second = await client('c', { will: willOf('will 2') }, at)
    void second.publish('state', 'online 2', { retain: true })
    await leaveWithWill(second)
    const third = await client('c')
    void third.publish('state', 'online 3', { retain: true })
    await it.world.run(500)
    expect(watcher.got).toEqual([...numbers(60 - drops.count), 'will 1', 'online 2', 'will 2', 'online 3'])
  })

  test('a lost connection leaves no backlog that its retransmissions would repeat', async () => {
    const { client, watcher } = await tenantWith()
    const first = await client('c', PERSISTENT_SESSION)
    let acknowledged = 0
    for (const payload of numbers(100))
      void first.publish('data', payload).then(({ code }) => code === 0 && acknowledged++)
    await it.world.run(500)
    const second = await client('c', PERSISTENT_SESSION, at)
    const rest = numbers(100).slice(acknowledged)
    await it.world.resolve(Promise.all(rest.map((payload) => second.publish('data', payload, { dup: true }))))
    await it.world.run(500)
    expect(new Set(watcher.got)).toEqual(new Set(numbers(100)))
    expect(watcher.got.length).toBeLessThanOrEqual(102)
  })

  test('a kick drops the backlog of its earlier connection too, but not the will', async () => {
    const { tenant, client, watcher } = await tenantWith()
    const first = await client('c')
    publishAll(first, numbers(1_000))
    await leaveWithWill(first)
    await client('c', { will: willOf('offline') }, at)
    await it.world.run(100)
    expect((await it.world.resolve(adminClient().disconnect(tenant, 'c', null))).result).toBe(true)
    const count = watcher.got.length
    void (await client('c')).publish('data', 'third')
    await it.world.run(2_000)
    expect(watcher.got.slice(count).filter((payload) => payload !== 'offline')).toEqual(['third'])
    expect(watcher.got.slice(-2)).toEqual(['offline', 'third'])
  })

  test.each([false, true])('its QoS 2 publishes before a DISCONNECT arrive once (Clean Start: %s)', async (clean) => {
    const { client, watcher } = await tenantWith({ publishesPerSecondMax: 0 })
    const first = await client('c', PERSISTENT_SESSION)
    const publish = (from: ScriptedClient, dup: boolean) =>
      Promise.all(numbers(100).map((payload) => from.publish('data', payload, { qos: 2, dup })))
    void publish(first, false)
    first.leave('disconnect')
    await it.world.resolve(new Promise<void>((resolve) => first.line.afterArrival(resolve)))
    const second = await client('c', { ...PERSISTENT_SESSION, clean }, at)
    await it.world.run(2_000)
    expect(watcher.got).toEqual(numbers(100))
    if (!clean) await it.world.resolve(publish(second, true))
    await it.world.run(500)
    expect(watcher.got).toEqual(numbers(100))
  })

  test('a redirect keeps the backlog', async () => {
    const { tenant, client, watcher } = await tenantWith()
    const first = await client('c')
    publishAll(first, numbers(100))
    await leaveWithWill(first)
    await client('c', {}, at)
    await it.world.resolve(adminClient().disconnect(tenant, 'c', { reference: 'other:1883', permanent: false }))
    await it.world.run(5_000)
    expect(watcher.got).toEqual(numbers(100))
  })
})

describe.each([
  ['a reset', (client: ScriptedClient) => client.leave('cut')],
  ['a close', (client: ScriptedClient) => client.line.end()],
  ['a DISCONNECT that keeps the will', (client: ScriptedClient) => client.send({ cmd: 'disconnect', reasonCode: 4 })],
])('after %s', (_, end) => {
  test.each([
    [{}, 0],
    [{}, 2],
    [{ publishesPerSecondMax: 0, inboundMessagesPerSecondMax: 20 }, 0],
    [{ publishesPerSecondMax: 0, readBytesPerSecondMax: 400 }, 0],
  ])('with %o, a will with a delay of %i s does not wait for 3,000 readings', async (settings, delaySeconds) => {
    const { client, watcher, drops } = await tenantWith(settings)
    const will = { ...willOf('offline'), properties: { willDelayInterval: delaySeconds } }
    const device = await client('c', { ...PERSISTENT_SESSION, will })
    publishAll(device, numbers(100))
    await it.world.run(100)
    publishAll(device, numbers(3_000).slice(100))
    await it.world.run(1_500)
    end(device)
    await it.world.run(delaySeconds * 900)
    expect(drops.count).toBe(0)
    await it.world.run(delaySeconds * 100 + 400)
    expect(watcher.got).toEqual([...numbers(3_000 - drops.count), 'offline'])
  })
})

test('a DISCONNECT that withdraws the will keeps the backlog', async () => {
  const { client, watcher } = await tenantWith()
  const device = await client('c', { will: willOf('offline') })
  publishAll(device, numbers(100))
  device.send({ cmd: 'disconnect' })
  await it.world.run(100)
  device.line.end()
  await it.world.run(5_000)
  expect(watcher.got).toEqual(numbers(100))
})

test('a kick drops the backlog of a client that is not connected, and of no other', async () => {
  const [own, other] = [await tenantWith(), await tenantWith()]
  const clients = [await own.client('c'), await own.client('d'), await other.client('c')]
  for (const [i, each] of clients.entries()) {
    publishAll(each, numbers(100).fill(`${i}`))
    each.send({ cmd: 'pingreq' })
  }
  await it.world.run(1_500)
  for (const each of clients) each.leave('cut')
  await it.world.run(300)
  const kick = async () => (await it.world.resolve(adminClient().disconnect(own.tenant, 'c', null))).result
  for (const id of ['c', 'd']) (await own.client(id)).leave('disconnect')
  await it.world.run(100)
  expect([await kick(), await kick()]).toEqual([true, false])
  await it.world.run(5_000)
  const countOf = (payload: string) =>
    [...own.watcher.got, ...other.watcher.got].filter((got) => got === payload).length
  expect(countOf('0')).toBeLessThan(100)
  expect([countOf('1'), countOf('2')]).toEqual([100, 100])
})

test("a tenant's deletion sees the backlog of a client that has moved to another node", async () => {
  const { tenant, client } = await tenantWith()
  const first = await client('c', {}, 1)
  publishAll(first, numbers(100))
  await leaveWithWill(first)
  await client('c')
  const { sessions } = it.machines[1]!.node!.mqtt
  expect(sessions.hasClients(tenant)).toBe(true)
  await it.world.run(5_000)
  expect(sessions.hasClients(tenant)).toBe(false)
})

test('a kick that drops a backlog does not report success while the client may be on a silent node', async () => {
  const { tenant, client } = await tenantWith()
  const first = await client('c')
  publishAll(first, numbers(1_000))
  await leaveWithWill(first)
  await client('c', {}, 1)
  const find = vi.spyOn(it.machines[1]!.node!.mqtt.sessions, 'find').mockImplementation(() => {
    throw new BrokerError('UNAVAILABLE', 'No response')
  })
  onTestFinished(() => find.mockRestore())
  const kicked = await it.world.resolve(adminClient().disconnect(tenant, 'c', null))
  expect(kicked).toMatchObject({ result: false, silent: [{}] })
})

test('an API publish does not wait for the backlog of the client id that it names', async () => {
  const { tenant, client, watcher } = await tenantWith()
  const first = await client('c')
  publishAll(first, numbers(200))
  await leaveWithWill(first)
  await client('c')
  const message = { topic: 'api', payload: 'api', qos: 1, clientId: 'c' } as const
  await it.world.resolve(adminClient().publish(tenant, message))
  await it.world.resolve(adminClient().publishAll(tenant, [message]))
  expect(watcher.got).not.toContain('199')
})

test('a raised limit applies to the backlog', async () => {
  const { client, watcher, set } = await tenantWith()
  const first = await client('c')
  publishAll(first, numbers(1_000))
  first.leave('disconnect')
  await it.world.run(300)
  await client('c')
  set({ publishesPerSecondMax: 0 })
  await it.world.run(2_000)
  expect(watcher.got).toEqual(numbers(1_000))
})

test("a client's presence does not wait for its backlog", async () => {
  const { client } = await tenantWith({ presence: true })
  const first = await client('c')
  publishAll(first, numbers(200))
  first.leave('disconnect')
  await it.world.run(300)
  const states = await client('states', { filters: ['$presence/c'] })
  await it.world.run(500)
  const before = states.got.length
  await client('c')
  await it.world.run(1_000)
  expect(states.got.length).toBeGreaterThan(before)
  expect(JSON.parse(states.got.at(-1)!).online).toBe(true)
})

test.each([1, 1_000])('reconnecting does not bypass the memory quota, with payloads of %i bytes', async (bytes) => {
  const { tenant, username } = await tenantWith({ publishesPerSecondMax: 0, sessionMemoryBytesMax: MIB })
  onTestFinished(it.machines[0]!.node!.dataPlane.parts.router.calls.hold(tenant, 'c', () => {}))
  const codes: number[] = []
  while (codes.length < 100 && codes.at(-1) !== 0x97) {
    const client = new ScriptedClient(it, it.machines[0]!)
    codes.push((await it.world.resolve(client.connect('c', { username }))).code)
    if (client.closed) continue
    publishAll(client, numbers(200).fill('x'.repeat(bytes)))
    client.leave('disconnect')
    await it.world.run(300)
  }
  expect(codes.at(-1)).toBe(0x97)
})

test('throttled clients leave most of the memory quota to others', async () => {
  const { client } = await tenantWith({ sessionMemoryBytesMax: 2 * MIB })
  for (const id of numbers(8)) publishAll(await client(id), numbers(500).fill('x'.repeat(1_000)))
  await it.world.run(3_000)
  expect((await client('new')).closed).toBe(false)
})

test('PUBRELs behind a waiting publish count against the bound of the queue', async () => {
  const { tenant, client } = await tenantWith()
  const pushed = vi.spyOn(ClientQueue.prototype, 'pushRequest')
  onTestFinished(() => pushed.mockRestore())
  const release = it.machines[0]!.node!.dataPlane.parts.router.calls.hold(tenant, 'c', () => {})
  const second = await client('c')
  let completed = 0
  second.onPacket = ({ cmd }) => void (cmd === 'pubcomp' && completed++)
  publishAll(second, ['last'])
  for (let i = 0; i < 3_000; i++) second.send({ cmd: 'pubrel', messageId: 1 })
  await it.world.run(900)
  expect(pushed).toHaveBeenCalledTimes(999)
  expect(completed).toBe(0)
  release()
  await it.world.run(1_000)
  expect(completed).toBe(3_000)
})

// The last tests each stop a node.
test('a stop refuses the calls that wait for a rate', async () => {
  const { tenant, client } = await tenantWith({ retainSetsPerSecondMax: 1 })
  const watcher = await client('other', { filters: ['#'] })
  const machine = it.machines[2]!
  const { settings, clock, dataPlane } = machine.node!
  const publisher = new ApiPublisher({ ...dataPlane.parts, settings, clock, packetBytesMax: MIB })
  // A call that has not waited is refused when it arrives, so these first wait for something else.
  const release = dataPlane.parts.router.calls.hold(tenant, 'api\0calls', () => {})
  const outcomes: string[] = []
  for (const payload of numbers(100))
    publisher.publish(tenant, fromMessageJson({ topic: 't', payload, qos: 1, retain: true, clientId: 'api' })).then(
      () => outcomes.push(payload),
      ({ code }: BrokerError) => outcomes.push(code),
    )
  release()
  await it.world.run(2_000)
  expect(outcomes).toEqual(watcher.got)
  const startMs = it.world.elapsedMs
  await it.stop(machine)
  expect(it.world.elapsedMs - startMs).toBeLessThan(10_000)
  expect(watcher.got.length).toBeLessThan(10)
  const refusals = numbers(100 - watcher.got.length).fill('QUOTA_EXCEEDED')
  expect(outcomes.toSorted()).toEqual([...watcher.got, ...refusals])
  it.start(machine)
  await it.untilReady()
})

test('a stop lifts no rate, so unacknowledged publishes push no acknowledged one out of a queue', async () => {
  const settings = { publishesPerSecondMax: 0, inboundMessagesPerSecondMax: 100, queueMessagesMax: 10_000 }
  const { client, watcher, drops } = await tenantWith(settings)
  watcher.leave('disconnect')
  const offline = await client('offline', { ...PERSISTENT_SESSION, filters: ['data'] }, 1)
  offline.leave('disconnect')
  const acknowledged: string[] = []
  for (const id of numbers(10)) {
    const device = await client(id)
    for (const payload of numbers(2_000).map((n) => `${id}/${n}`))
      void device.publish('data', payload).then(({ code }) => code === 0 && acknowledged.push(payload))
  }
  await it.world.run(3_000)
  const startMs = it.world.elapsedMs
  await it.stop(it.machines[0]!)
  const stopSeconds = (it.world.elapsedMs - startMs) / 1_000
  expect(stopSeconds).toBeLessThan(10)
  const { got } = await client('offline', PERSISTENT_SESSION, 1)
  await it.world.run(3_000)
  expect(acknowledged.length).toBeGreaterThan(200)
  expect(got).toEqual(expect.arrayContaining(acknowledged))
  expect(got.length).toBeLessThan(acknowledged.length + 100)
  expect(got.length + drops.count).toBe(20_000)
})
