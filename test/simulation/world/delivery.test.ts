import type { IConnectPacket, QoS } from 'mqtt-packet'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { Wills } from '../../../src/node/wills.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { oneOf } from './plan.ts'
import { connected, numbers, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { spreadCluster, THIRDS, until } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

type Three = [Machine, Machine, Machine]

const ANY_QOS = [0, 1, 2] as const
const ANY_SESSION = [PERSISTENT_SESSION, {}]
/** In a healthy cluster a message arrives within this time. */
const ARRIVE_MS = 3_000
/** Runs of the retained counter. */
const ROUNDS = Number(process.env.ROUNDS ?? (RUNS_LONG_TESTS ? 12 : 3))

/** Clients are much closer to their nodes than the nodes are to each other, which is when messages can overtake. */
async function cluster(seed: number, spare = 0): Promise<BrokerWorld> {
  const it = await spreadCluster(seed, spare)
  it.world.network.options.delayMsMax = it.world.network.options.delayMsMin
  return it
}

function onAnyNode(it: BrokerWorld, id: string, fields: Partial<IConnectPacket>): Promise<ScriptedClient> {
  return connected(it, oneOf(it.world.random, it.up), { id, ...fields })
}

function publish(client: ScriptedClient, topic: string, payload: string, qos: QoS, retain: boolean): void {
  if (qos === 0) client.send({ cmd: 'publish', topic, payload, qos, retain, dup: false })
  else void client.publish(topic, payload, { qos, retain })
}

test('a retained counter only rises for subscribers that join meanwhile, on random nodes and QoS levels', async () => {
  const it = await cluster(1, 1)
  // The fourth node has no replica of some ranges, so its sessions are fed by other nodes.
  it.start(it.machines[3]!)
  await it.untilReady()
  await it.world.run(3_000)
  const { random } = it.world
  const sent = numbers(40)
  for (let round = 0; round < ROUNDS; round++) {
    const topic = `${THIRDS[round % 3]}${round}`
    const publisher = await onAnyNode(it, topic, oneOf(random, ANY_SESSION))
    const qos = oneOf(random, ANY_QOS)
    const subscribers: ScriptedClient[] = []
    for (const i of numbers(4)) subscribers.push(await onAnyNode(it, `${topic}-${i}`, oneOf(random, ANY_SESSION)))
    for (const [i, payload] of sent.entries()) {
      publish(publisher, topic, payload, qos, true)
      // The retained value competes with older ones that are still in flight.
      if (i % 10 === 0) void subscribers[i / 10]!.subscribe(topic, oneOf(random, ANY_QOS))
      await it.world.run(1)
    }
    await until(it, () => subscribers.every(({ got }) => got.includes(sent.at(-1)!)), ARRIVE_MS)
    for (const { got } of subscribers) expect(got).toEqual(sent.filter((value) => got.includes(value)))
    for (const client of [publisher, ...subscribers]) client.leave('disconnect')
  }
})

test('the first message of a connection follows the previous will, also when publishing the will is slow', async () => {
  const it = await cluster(9)
  const { publishWill } = Wills.prototype
  const slow = vi.spyOn(Wills.prototype, 'publishWill').mockImplementation(async function (this: Wills, ...will) {
    await new Promise<void>((resolve) => void it.world.clock.after(200, resolve))
    await publishWill.apply(this, will)
  })
  onTestFinished(() => slow.mockRestore())
  const { random } = it.world
  for (const topic of numbers(6)) {
    const subscriber = await onAnyNode(it, `sub${topic}`, oneOf(random, ANY_SESSION))
    await it.world.resolve(subscriber.subscribe(topic, oneOf(random, ANY_QOS)))
    const session = oneOf(random, ANY_SESSION)
    const retain = oneOf(random, [true, false])
    for (let round = 0; round < 3; round++) {
      const will = { topic, payload: Buffer.from('off'), qos: oneOf(random, ANY_QOS), retain }
      const first = await onAnyNode(it, `device${topic}`, { ...session, will })
      if (oneOf(random, [true, false])) first.line.cut()
      const second = await onAnyNode(it, `device${topic}`, { ...session, ...oneOf(random, [{ will }, {}]) })
      publish(second, topic, 'on', oneOf(random, ANY_QOS), retain)
      await until(it, () => subscriber.got.length >= 2, ARRIVE_MS)
      expect(subscriber.got.splice(0)).toEqual(['off', 'on'])
      second.leave('disconnect')
      await it.world.run(300)
    }
  }
  expect(slow).toHaveBeenCalledTimes(18)
})

test('a QoS 1 message does not overtake the QoS 0 message that its publisher sent just before', async () => {
  const it = await cluster(2)
  const [a, b] = it.machines as Three
  const subscriber = await connected(it, a, { id: 'sub', filters: ['t'], ...PERSISTENT_SESSION })
  const publisher = await connected(it, b, { id: 'pub' })
  const sent = numbers(60)
  for (let i = 0; i < sent.length; i += 2) {
    publisher.send({ cmd: 'publish', topic: 't', payload: sent[i]!, qos: 0, retain: false, dup: false })
    await it.world.resolve(publisher.publish('t', sent[i + 1]!))
  }
  await until(it, () => subscriber.got.length === sent.length)
  expect(subscriber.got).toEqual(sent)
})

test('a QoS 0 message that a starting node accepts reaches the existing subscribers', async () => {
  const it = await cluster(8)
  const [a, restarts] = it.machines as Three
  await it.stop(restarts)
  const subscriber = await connected(it, a, { id: 'sub', filters: ['t'], ...PERSISTENT_SESSION })
  it.start(restarts)
  await it.untilListening(restarts)
  const publisher = new ScriptedClient(it, restarts)
  void publisher.connect('pub')
  for (const payload of numbers(3)) {
    publisher.send({ cmd: 'publish', topic: 't', payload, qos: 0, retain: false, dup: false })
  }
  await until(it, () => subscriber.got.length === 3, 10_000)
  expect(subscriber.got).toEqual(numbers(3))
})

test('a stalled node with clean subscribers delays one PUBACK, not all', async () => {
  const it = await cluster(3)
  const [a, b] = it.machines as Three
  const subscriber = await connected(it, b, { id: 'sub', filters: ['a'] })
  const publisher = await connected(it, a, { id: 'pub' })
  b.process.pause()
  const first = await it.world.resolve(publisher.publish('a', '0'))
  const second = await it.world.resolve(publisher.publish('a', '1'))
  expect([first.code, second.code]).toEqual([0, 0])
  expect(first.tookMs).toBeGreaterThan(400)
  expect(first.tookMs).toBeLessThan(700)
  expect(second.tookMs).toBeLessThan(20)
  b.process.resume()
  await until(it, () => subscriber.got.length === 2)
})

describe('the QoS 0 messages of a group whose members are all full', () => {
  /** Publishes 100 on n1, and returns how many the member on each node got. `jobMs` is null for one that has hung. */
  async function countsOf(jobsMs: Record<string, number | null>) {
    const it = await cluster(4)
    const members = []
    for (const [id, jobMs] of Object.entries(jobsMs)) {
      const machine = it.machines.find(({ name }) => name === id)!
      const member = await connected(it, machine, { id, filters: ['$share/g/t'], properties: { receiveMaximum: 1 } })
      member.acknowledges = false
      member.onPublish = ({ qos, messageId }) => {
        if (qos > 0 && jobMs !== null) it.world.clock.after(jobMs, () => member.send({ cmd: 'puback', messageId }))
      }
      members.push(member)
    }
    const publisher = await connected(it, it.machines[0]!, { id: 'pub' })
    for (const payload of numbers(400)) publish(publisher, 't', payload, 1, false)
    await it.world.run(4_000)
    for (let left = 100; left > 0; left--) {
      publish(publisher, 't', '1', 1, false)
      publish(publisher, 't', 'fast', 0, false)
      await it.world.run(5)
    }
    await it.world.run(60_000)
    const counts = members.map(({ got }) => got.filter((payload) => payload === 'fast').length)
    expect(counts.reduce((sum, count) => sum + count)).toBe(100)
    return counts
  }

  // Another node counts as having capacity every 100 ms, until it has declined a message again.
  test("mostly stay with a member on the publisher's node, also during a long job", async () => {
    const [local] = await countsOf({ n1: 2_500, n2: null })
    expect(local).toBeGreaterThan(60)
  })

  test('are otherwise spread over the other nodes', async () => {
    expect(Math.min(...(await countsOf({ n2: 100, n3: 100 })))).toBeGreaterThan(30)
  })
})

describe.each(['$share/g/jobs', '$oshare/g/jobs'])('the clean members of %s', (filter) => {
  const SENT = numbers(24)
  const sorted = (members: ScriptedClient[]) => members.flatMap(({ got }) => got).sort((a, b) => Number(a) - Number(b))

  /** From several publishers, so that an ordered group uses all its members. */
  async function publishAll(it: BrokerWorld, machine: Machine): Promise<void> {
    for (const payload of SENT) {
      const publisher = await connected(it, machine, { id: `pub${payload}` })
      expect(await it.world.resolve(publisher.publish('jobs', payload))).toMatchObject({ code: 0 })
    }
  }

  function groupMembers({ up }: BrokerWorld): string[][] {
    const groupsOn = ({ node }: Machine) => node!.dataPlane.parts.router.topics.match('acme' as never, 'jobs').groups
    return up.map((machine) => groupsOn(machine).flatMap(({ members }) => members.map(({ kind }) => kind)))
  }

  test('share the messages with a persistent member, and take over its unacknowledged ones when it disconnects', async () => {
    const it = await cluster(4)
    const [a, b, c] = it.machines as Three
    const clean = await connected(it, a, { id: 'clean', filters: [filter] })
    const persistent = await connected(it, b, { id: 'kept', filters: [filter], ...PERSISTENT_SESSION })
    persistent.send = () => {}
    await publishAll(it, c)
    await until(it, () => sorted([clean, persistent]).length === SENT.length)
    expect(Math.min(clean.got.length, persistent.got.length)).toBeGreaterThan(0)
    persistent.line.cut()
    await until(it, () => clean.got.length >= SENT.length, 2_000)
    expect(sorted([clean])).toEqual(SENT)
  })

  test('receive everything after the node of the persistent member has died', async () => {
    const it = await cluster(5)
    const [a, b, c] = it.machines as Three
    const clean = await connected(it, a, { id: 'clean', filters: [filter] })
    await connected(it, b, { id: 'kept', filters: [filter], ...PERSISTENT_SESSION })
    it.kill(b)
    await it.world.run(4_000)
    await publishAll(it, c)
    await until(it, () => clean.got.length >= SENT.length, 15_000)
    expect(sorted([clean])).toEqual(SENT)
  })

  test('receive what was assigned to a clean member whose node has died', async () => {
    const it = await cluster(6)
    const [a, b, c] = it.machines as Three
    const persistent = await connected(it, a, { id: 'kept', filters: [filter], ...PERSISTENT_SESSION })
    persistent.line.cut()
    const survivor = await connected(it, a, { id: 'survivor', filters: [filter] })
    const doomed = await connected(it, b, { id: 'doomed', filters: [filter] })
    doomed.send = () => {}
    await publishAll(it, c)
    expect(doomed.got).not.toEqual([])
    it.kill(b)
    await until(it, () => survivor.got.length >= SENT.length, 20_000)
    expect(sorted([survivor])).toEqual(SENT)
  })

  test('drain the queue after the last persistent session has expired, which then ends unless it is ordered', async () => {
    const it = await cluster(7)
    const [a, b, c] = it.machines as Three
    const brief = { clean: false, properties: { sessionExpiryInterval: 3 } }
    const persistent = await connected(it, b, { id: 'kept', filters: [filter], ...brief })
    persistent.line.cut()
    await publishAll(it, c)
    // It takes one message, and acknowledges it only after the session has expired.
    const clean = new ScriptedClient(it, a)
    await it.world.resolve(clean.connect('clean', { properties: { receiveMaximum: 1 } }))
    const subscribed = clean.subscribe(filter)
    const unsent: Parameters<ScriptedClient['send']>[0][] = []
    clean.send = (packet) => void unsent.push(packet)
    await it.world.resolve(subscribed)
    await it.world.run(4_000)
    expect(clean.got).toEqual(['0'])
    clean.send = ScriptedClient.prototype.send
    for (const packet of unsent) clean.send(packet)
    await it.world.run(5_000)
    for (const kinds of groupMembers(it))
      expect(kinds.toSorted()).toEqual(filter.startsWith('$oshare') ? ['inbox', 'node'] : ['node'])
    expect(clean.got).toEqual(SENT)
    clean.got.length = 0
    await publishAll(it, c)
    await until(it, () => clean.got.length >= SENT.length, 2_000)
    expect(clean.got).toEqual(SENT)
  })
})
