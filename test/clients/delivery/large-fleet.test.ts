/** With the default thresholds, a message to 5,100 persistent sessions is a broadcast. It must behave like any other. */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { Fleet } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { RawClient } from '../conformance/client.ts'
import * as wire from '../conformance/wire.ts'
import {
  connect,
  PERSISTENT,
  payloadsOf,
  publishAll,
  readCount,
  readThrough,
  readUntil,
  setForTest,
  startCluster,
  subscriber,
  upTo,
} from './clients.ts'

const SESSIONS = 5_100
const FILTER = 'hi/#'
const TENANT = '/tenants/default'
const WATCHERS = 12

/** A stop finishes its work only within its timeout, which must not depend on the speed of the machine. */
const fleet = new Fleet({ engine: 'auto', set: ['node.stopSecondsMax=200'] })
let node: NodeProcess

const idOf = (i: number) => `device-${String(i).padStart(4, '0')}`

beforeAll(async () => {
  await startCluster(fleet, 1)
  node = fleet.nodes[0]!
  let next = 0
  const createSessions = async () => {
    while (next < SESSIONS) {
      const clientId = idOf(next++)
      const device = await RawClient.open(node.mqttPort, 5)
      device.send(wire.connect({ clientId, ...PERSISTENT }), wire.subscribe({ filters: [[FILTER, 1]] }))
      await device.expect('connack', { reasonCode: 0 })
      await device.expect('suback', { reasonCodes: [1] })
      await device.disconnect()
    }
  }
  await Promise.all(upTo(100).map(createSessions))
})

afterAll(() => fleet.end())

/** Connects further persistent sessions. Their ids are spread over the fleet, from before its first to after its last. */
function watchers(): Promise<RawClient[]> {
  const watcher = async (i: number) => {
    const id = `${i === 0 ? 'a' : idOf(Math.round((i * SESSIONS) / (WATCHERS - 1)))}-watcher`
    onTestFinished(async () => void (await node.call('DELETE', `${TENANT}/sessions/${id}?remove=true`)))
    const client = await connect(node, id, PERSISTENT)
    // Retain Handling 2 leaves out the retained messages of earlier tests.
    expect(await client.subscribe(FILTER, 0x21)).toBe(1)
    return client
  }
  return Promise.all(upTo(WATCHERS).map(watcher))
}

async function expectAll(clients: readonly RawClient[], payloads: readonly string[]): Promise<void> {
  const received = await Promise.all(clients.map((client) => readCount(client, payloads.length)))
  expect(received.map(String)).toEqual(clients.map(() => String(payloads)))
}

/** Returns the number of queued messages of each of the fleet's sessions. */
async function queueLengths(): Promise<Map<string, number>> {
  const lengths = new Map<string, number>()
  for (let after: string | null = ''; after !== null;) {
    const path: string = `${TENANT}/sessions?limit=1000${after && `&after=${encodeURIComponent(after)}`}`
    const page = await repeatIfAllowed(() =>
      node.call<{ sessions: { client: string; queuedMessages: number }[]; next: string | null }>('GET', path),
    )
    for (const { client, queuedMessages } of page.sessions)
      if (/^device-\d+$/.test(client)) lengths.set(client, queuedMessages)
    after = page.next
  }
  return lengths
}

/** Runs `work`, and then restarts the node with SIGTERM. Returns how many sessions have gained each number of messages. */
async function gainsAfterStop(work: () => Promise<void>): Promise<Record<number, number>> {
  const before = await queueLengths()
  await work()
  await node.stop()
  await node.start()
  await node.ready()
  const sessions: Record<number, number> = {}
  for (const [client, length] of await queueLengths()) {
    const gain = length - before.get(client)!
    sessions[gain] = (sessions[gain] ?? 0) + 1
  }
  return sessions
}

async function retainedOn(topic: string): Promise<string | undefined> {
  const reader = await subscriber(node, 'reader', topic)
  return (await reader.receive({ retain: true })).payload
}

async function publishBatch(messages: readonly object[]): Promise<{ code?: string }[]> {
  return (await node.call<{ outcomes: { code?: string }[] }>('POST', `${TENANT}/publish/batch`, { messages })).outcomes
}

test('a device that changes to a narrower filter during a broadcast gets the message once', async () => {
  const [first, ...devices] = await watchers()
  const backEnd = await connect(node, 'back-end')
  const published = backEnd.publish('hi/config', 'config', { qos: 1 })
  await first!.receive({ payload: 'config' })
  const changeFilter = async (device: RawClient) => {
    device.sendSubscribe([['hi/config', 1]])
    const messages = await readUntil(device, ({ type }) => type === 'suback')
    device.sendUnsubscribe([FILTER])
    return await readUntil(device, ({ type }) => type === 'unsuback', messages)
  }
  const early = await Promise.all(devices.map(changeFilter))
  expect(await published).toBe(0)
  await backEnd.publish('hi/config', 'end', { qos: 1 })
  const late = await Promise.all(devices.map((device) => readThrough(device, 'end')))
  expect(early.map((messages, i) => `${[...payloadsOf(messages), ...late[i]!]}`)).toEqual(
    devices.map(() => 'config,end'),
  )
})

test('an orderly stop finishes the broadcasts that were acknowledged with durability: none', async () => {
  await setForTest(node, 'durability', 'none')
  const messages = upTo(6).map((i) => ({ topic: 'hi/acknowledged', payload: `${i}`, retain: i === 5 }))
  const gains = await gainsAfterStop(async () => publishAll(await connect(node, 'back-end'), messages))
  expect(gains).toEqual({ 6: SESSIONS })
  expect(await retainedOn('hi/acknowledged')).toBe('5')
})

test('an orderly stop finishes the broadcasts that it has read, with the default durability', async () => {
  const gains = await gainsAfterStop(async () => {
    const backEnd = await connect(node, 'back-end')
    const publish = (i: number) =>
      wire.publish({ topic: `hi/read/${i}`, payload: `${i}`, retain: i === 5, qos: 1, packetId: i + 1 })
    backEnd.send(...upTo(6).map(publish), wire.PINGREQ)
    await readUntil(backEnd, ({ type }) => type === 'pingresp')
  })
  expect(gains).toEqual({ 6: SESSIONS })
  expect(await retainedOn('hi/read/5')).toBe('5')
})

test('the broadcasts of an HTTP batch keep their order across topics', async () => {
  const devices = await watchers()
  const parts = upTo(3).map((i) => ({ topic: 'hi/firmware', payload: `part ${i}`, qos: 1 }))
  const messages = [...parts, { topic: 'hi/command', payload: 'apply', qos: 1 }]
  expect((await publishBatch(messages)).filter(({ code }) => code !== undefined)).toEqual([])
  await expectAll(
    devices,
    messages.map(({ payload }) => payload),
  )
})

test('a retained broadcast follows those of a client that has left, so devices end on the retained value', async () => {
  const devices = await watchers()
  const [first, second] = [await connect(node, 'first'), await connect(node, 'second')]
  const retain = (i: number) => wire.publish({ topic: 'hi/level', payload: `${i}`, retain: true })
  first.send(...upTo(30).map(retain), wire.PINGREQ)
  await first.expect('pingresp')
  first.send(wire.disconnect())
  second.send(retain(30))
  await expectAll(devices, upTo(31).map(String))
  expect(await retainedOn('hi/level')).toBe('30')
})

test('the broadcasts of an HTTP batch stay within persistentFanoutBytesPerSecondMax', async () => {
  const devices = await watchers()
  const messages = upTo(20).map((i) => ({ topic: 'hi/quota', payload: `${i}`.padEnd(100), qos: 1 }))
  // The quota covers one message in 100 s, so the outcome does not depend on how long a broadcast takes.
  await setForTest(node, 'persistentFanoutBytesPerSecondMax', SESSIONS)
  const codes = (await publishBatch(messages)).map(({ code }) => code ?? 'accepted')
  expect(codes).toEqual(['accepted', ...upTo(19).map(() => 'QUOTA_EXCEEDED')])
  await expectAll(devices, [messages[0]!.payload])
})

test("a CONNACK does not wait for the broadcasts of the client's lost connection, but its publishes do", async () => {
  const devices = await watchers()
  const received = devices.map((): wire.Received[] => [])
  const will = { topic: 'hi/status', payload: 'will', qos: 1 }
  const lost = await connect(node, 'back-end', { will })
  const pending = upTo(20).map((i) => ({ topic: 'hi/jobs', payload: `${i}`, qos: 1, packetId: i + 1 }))
  const expected = [...pending.map(({ payload }) => payload), 'will', 'back']
  const reading = Promise.all(
    devices.map((device, i) => readUntil(device, ({ payload }) => payload === 'back', received[i])),
  )
  // The messages leave in one write, so the broker has read all of them when the first arrives.
  lost.send(...pending.map(wire.publish))
  await until('a device has the first message', () => received.some(({ length }) => length > 0))
  lost.drop()
  const backEnd = await connect(node, 'back-end', { will })
  // Broadcasts may share their slices, so only the last device shows how far they are.
  const arrivedBeforeConnack = Math.min(...received.map(({ length }) => length))
  await backEnd.publish('hi/status', 'back', { qos: 1 })
  await reading
  await backEnd.disconnect()
  expect(received.map((messages) => `${payloadsOf(messages)}`)).toEqual(devices.map(() => `${expected}`))
  expect(arrivedBeforeConnack).toBeLessThan(pending.length / 2)
})
