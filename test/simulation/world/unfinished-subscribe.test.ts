/** A persistent session's SUBSCRIBE whose retained messages take long, because its client is slow or reconnects. */
import { beforeAll, describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { fewerInCi } from '../../suite/long.ts'
import { ConsumerTrial } from './consumer-trial.ts'
import { connected, numbers, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'

describe('a worker without a stated window that subscribes while it has a backlog', () => {
  const BACKLOG = 100
  const JOBS = 600
  /** More than are read or queued together, so that the feed must read past the later jobs to reach the last ones. */
  const MANY = 300

  /** More jobs arrive before the worker is done with its backlog. Returns the payloads in the right order. */
  async function subscribeBehindBacklog(qos: 0 | 1, count: number, bytes = 0) {
    const trial = await ConsumerTrial.start(1, { queueBytesMax: 64 * 1024 * 1024 })
    const backEnd = await connected(trial.it, trial.leader, { id: 'back-end' })
    const retained = numbers(count).map((n) => `-1${n.padStart(3, '0')}`)
    await trial.it.world.resolve(Promise.all(retained.map((n) => backEnd.publish(`config/${n}`, n, { retain: true }))))
    await trial.register('c', {})
    await trial.publish(BACKLOG)
    const consumer = await trial.connect('c', { workMs: 50 })
    await trial.it.world.resolve(consumer.client.subscribe('config/#', qos))
    await trial.wait(100)
    await trial.publish(JOBS, 4_000, { bytes })
    return { trial, consumer, backEnd, expected: numbers(BACKLOG + JOBS).toSpliced(BACKLOG, 0, ...retained) }
  }

  test.each([0, 1] as const)('gets a retained message at QoS %i before more jobs than can be held', async (qos) => {
    const { trial, consumer } = await subscribeBehindBacklog(qos, 1, 15_000)
    await trial.msUntil(BACKLOG + 1)
    expect(consumer.client.got.indexOf('-1000')).toBe(BACKLOG)
  })

  test('gets the jobs that waited behind the SUBSCRIBE in order, and within its estimated window', async () => {
    const { trial, consumer, expected } = await subscribeBehindBacklog(1, MANY)
    await trial.msUntil(expected.length)
    expect(consumer.client.got.toSorted()).toEqual(expected.toSorted())
    expect(consumer.client.got.filter((payload) => Number(payload) >= 0)).toEqual(numbers(BACKLOG + JOBS))
    expect(consumer.heldMax).toBeLessThan(100)
  })

  test('gets its retained messages although the backlog never shrinks', async () => {
    const trial = await ConsumerTrial.start()
    const backEnd = await connected(trial.it, trial.leader, { id: 'back-end' })
    const retained = numbers(100).map((n) => `-1${n}`)
    await trial.it.world.resolve(Promise.all(retained.map((n) => backEnd.publish(`config/${n}`, n, { retain: true }))))
    const { client } = await trial.connect('c', { workMs: 50, window: 10 })
    await trial.publish(BACKLOG)
    await trial.it.world.resolve(client.subscribe('config/#', 1))
    // The client needs ten of these 16 seconds for the backlog and the retained messages.
    await trial.publish(320, 20)
    expect(client.got).toEqual(expect.arrayContaining(retained))
  })

  test('gets a QoS 0 message ahead of those jobs only when it stalls', async () => {
    const { trial, consumer, backEnd } = await subscribeBehindBacklog(1, MANY)
    const { got } = consumer.client
    await trial.msUntil(BACKLOG + MANY)
    backEnd.send({ cmd: 'publish', topic: 'data', payload: '-2', qos: 0, dup: false, retain: false })
    await trial.wait(2_000)
    expect(got).not.toContain('-2')
    consumer.worker.pause()
    await trial.wait(1_500)
    expect(got).toContain('-2')
    expect(got).not.toContain(String(BACKLOG + JOBS - 1))
  })
})

describe('a worker with a full window whose retained message has overtaken jobs', () => {
  const BACKLOG = 100
  const JOBS = 200

  /** The jobs follow the SUBSCRIBE so closely that they precede its retained message in the queue. */
  async function subscribeAheadOfJobs(settings = {}) {
    const trial = await ConsumerTrial.start(1, settings)
    const backEnd = await connected(trial.it, trial.leader, { id: 'back-end' })
    const retain = (topic: string, payload: string) => backEnd.publish(topic, payload, { retain: true })
    await trial.it.world.resolve(Promise.all([retain('config', '-1'), retain('other', '-2')]))
    await trial.register('c', { version: 5 })
    await trial.publish(BACKLOG)
    const consumer = await trial.connect('c', { version: 5, workMs: 50 })
    void consumer.client.subscribe('config', 1)
    return { trial, consumer, client: consumer.client, jobs: numbers(BACKLOG + JOBS).slice(BACKLOG) }
  }

  test("gets a later SUBSCRIBE's retained message at QoS 0 after those jobs", async () => {
    const { trial, client, jobs } = await subscribeAheadOfJobs()
    // All of them precede the first retained message in the queue, so none is left there when that arrives.
    const few = jobs.slice(0, 10)
    for (const job of few) void client.publish('data', job)
    await trial.wait(300)
    void client.subscribe('other', 0)
    await trial.msUntil(BACKLOG + few.length + 2)
    expect(client.got).toEqual([...numbers(BACKLOG), '-1', ...few, '-2'])
  })

  test('keeps its window when queued QoS 0 messages wait behind those jobs', async () => {
    const { trial, consumer, client, jobs } = await subscribeAheadOfJobs({ queueQos0: true })
    const atQos0 = jobs.splice(JOBS / 2)
    for (const job of jobs) void client.publish('data', job)
    for (const payload of atQos0)
      client.send({ cmd: 'publish', topic: 'data', payload, qos: 0, dup: false, retain: false })
    await trial.msUntil(BACKLOG + JOBS + 1)
    expect(consumer.heldMax).toBeLessThan(70 + atQos0.length)
  })

  test('keeps its window when the first of those jobs expire while they wait', async () => {
    const { trial, consumer, client, jobs } = await subscribeAheadOfJobs()
    const expiring = { properties: { messageExpiryInterval: 4 } }
    for (const [i, job] of jobs.entries()) void client.publish('data', job, i < 80 ? expiring : {})
    await trial.it.world.runUntil(() => trial.done.has(BACKLOG + JOBS - 1), 100_000)
    expect(client.got.length).toBeLessThan(BACKLOG + JOBS - 10)
    expect(consumer.heldMax).toBeLessThan(70)
  })
})

/** Retains 600 topics, every tenth at QoS 0. Each payload is its topic. */
async function retainStates(trial: ConsumerTrial) {
  const { it } = trial
  const backEnd = await connected(it, trial.leader, { id: 'back-end' })
  const topics = numbers(600).map((n) => `state/${n.padStart(3, '0')}`)
  const atQos0 = topics.filter((_, i) => i % 10 === 0)
  for (const topic of atQos0) backEnd.send({ cmd: 'publish', topic, payload: topic, qos: 0, dup: false, retain: true })
  const others = topics.filter((topic) => !atQos0.includes(topic))
  await it.world.resolve(Promise.all(others.map((topic) => backEnd.publish(topic, topic, { retain: true }))))
  await trial.wait(500)
  return { topics }
}

/** Resumes the session `c` with a small window. The client acknowledges only its first `acks` messages. */
async function resume(trial: ConsumerTrial, acks = Number.POSITIVE_INFINITY, machine = trial.follower) {
  const client = new ScriptedClient(trial.it, machine)
  client.onPublish = () => {
    client.acknowledges = client.got.length < acks
  }
  const properties = { ...PERSISTENT_SESSION.properties, receiveMaximum: 2 }
  await trial.it.world.resolve(client.connect('c', { clean: false, properties }))
  return client
}

test('each connection gets the retained messages again, until one has acknowledged them all', async () => {
  // A small queue keeps the broker from reading far ahead of the client.
  const trial = await ConsumerTrial.start(1, { queueMessagesMax: 200 })
  const { topics } = await retainStates(trial)
  const got: string[][] = []
  for (const acks of [0, 100, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]) {
    const client = await resume(trial, acks)
    if (acks === 0) await trial.it.world.resolve(client.subscribe('state/#', 1))
    await trial.wait(3_000)
    client.leave('disconnect')
    await trial.wait(500)
    got.push(client.got)
  }
  expect(got[1]).not.toContain(topics.at(-1))
  expect(got[2]!.toSorted()).toEqual(topics)
  expect(got[3]).toEqual([])
})

/** The first four cases have every pair of values. */
const SECOND_SUBSCRIBES = [
  { unsubscribes: true, rh: 0 },
  { unsubscribes: false, rh: 1 },
  { unsubscribes: true, rh: 1, isCut: true },
  { unsubscribes: false, rh: 0, isCut: true },
  { unsubscribes: true, rh: 1 },
  { unsubscribes: false, rh: 0 },
  { unsubscribes: true, rh: 0, isCut: true },
  { unsubscribes: false, rh: 1, isCut: true },
]

test.each(fewerInCi(SECOND_SUBSCRIBES, 4))(
  'a reconnect skips no retained message after a second SUBSCRIBE: %j',
  async ({ unsubscribes, rh, isCut }) => {
    const trial = await ConsumerTrial.start(1, { queueMessagesMax: 200 })
    const { topics } = await retainStates(trial)
    const first = await resume(trial, 100)
    await trial.it.world.resolve(first.subscribe('state/#', 1))
    await trial.wait(3_000)
    if (unsubscribes) first.send({ cmd: 'unsubscribe', messageId: 999, unsubscriptions: ['state/#'] })
    if (!isCut) await trial.wait(500)
    first.send({ cmd: 'subscribe', messageId: 1_000, subscriptions: [{ topic: 'state/#', qos: 1, rh }] })
    // Otherwise the connection ends before its SUBACK.
    if (!isCut) await trial.wait(3_000)
    first.leave('disconnect')
    await trial.wait(500)
    const second = await resume(trial)
    await trial.wait(10_000)
    expect([...new Set(second.got)].sort()).toEqual(topics)
  },
)

test('a resumed session that repeats its SUBSCRIBE, adds Retain Handling 1 and leaves gets all retained messages', async () => {
  const trial = await ConsumerTrial.start()
  const { topics } = await retainStates(trial)
  const first = await resume(trial)
  await trial.it.world.resolve(first.subscribe('state/#', 1))
  await trial.wait(5_000)
  first.leave('disconnect')

  const second = await resume(trial, 0)
  for (const rh of [0, 1])
    second.send({ cmd: 'subscribe', messageId: 1_000 + rh, subscriptions: [{ topic: 'state/#', qos: 1, rh }] })
  await trial.wait(1_000)
  second.leave('disconnect')
  const third = await resume(trial)
  await trial.wait(5_000)
  expect(third.got.toSorted()).toEqual(topics)
})

describe('with 12,000 retained messages', () => {
  const topics = numbers(12_000).map((n) => `state/${n.padStart(5, '0')}`)
  let trial: ConsumerTrial
  let backEnd: ScriptedClient

  beforeAll(async () => {
    trial = await ConsumerTrial.start()
    backEnd = await connected(trial.it, trial.leader, { id: 'back-end' })
    for (const [i, topic] of topics.entries()) {
      backEnd.send({ cmd: 'publish', topic, payload: topic, qos: 0, dup: false, retain: true })
      if (i % 500 === 0) await trial.wait(50)
    }
    await trial.wait(2_000)
  })

  /** Runs `action` while the tenant's rate makes a read of all retained messages take four seconds. */
  async function slowly(action: () => Promise<void>): Promise<void> {
    const setRate = (retainMatchesPerSecondMax: number) => {
      for (const { node } of trial.it.up) node!.settings.set(TENANT as TenantId, { retainMatchesPerSecondMax })
    }
    setRate(2_500)
    await trial.wait(1_000)
    await action().finally(() => setRate(0))
  }

  test.each([
    { session: 'clean', qos: 0, filter: 'state/#' },
    { session: 'clean', qos: 1, filter: '#' },
    { session: 'persistent', qos: 1, filter: 'state/#' },
  ] as const)('commands at QoS $qos wait at most 250 ms behind $filter in a $session session', (each) =>
    slowly(async () => {
      const { session, qos, filter } = each
      const { world } = trial.it
      const fields = session === 'clean' ? {} : PERSISTENT_SESSION
      const device = await connected(trial.it, trial.follower, { id: 'device', filters: ['command'], ...fields })
      const waitedMs: number[] = []
      device.onPublish = ({ topic, payload }) => {
        if (topic === 'command') waitedMs.push(world.elapsedMs - Number(String(payload)))
      }
      void device.subscribe(filter)
      for (let messageId = 1; messageId <= 50; messageId++) {
        const command = { topic: 'command', payload: `${world.elapsedMs}`, properties: { messageExpiryInterval: 2 } }
        backEnd.send({ cmd: 'publish', ...command, qos, messageId, dup: false, retain: false })
        await trial.wait(50)
      }
      expect(device.got.length).toBeLessThan(topics.length)
      await trial.wait(300)
      device.leave('disconnect')
      expect(waitedMs).toHaveLength(50)
      // The rest is the time for the message's commit and its transit.
      expect(Math.max(...waitedMs)).toBeLessThan(250 + 30)
    }),
  )

  test.each(['its connection breaks', 'its node is killed'])(
    'a persistent session gets all of them at QoS 0 although %s',
    async (id) => {
      const { it } = trial
      const first = await connected(it, trial.follower, { id, filters: ['state/#'], ...PERSISTENT_SESSION })
      await it.world.runUntil(() => first.got.length > 1_000, 10_000)
      // What the broker writes from now on is lost.
      first.line.cut(true)
      await trial.wait(10)
      if (id === 'its node is killed') it.crash(trial.follower)
      await trial.wait(id === 'its node is killed' ? 30_000 : 0)
      const second = await connected(it, trial.leader, { id, ...PERSISTENT_SESSION })
      await trial.wait(5_000)
      second.leave('disconnect')
      expect(first.got.length).toBeLessThan(topics.length / 2)
      expect(new Set([...first.got, ...second.got]).size).toBe(topics.length)
    },
  )
})

test.each([
  { window: 10, workMs: 20 },
  { window: 0, workMs: 5 },
])('commands reach a slow persistent session in time, during its retained messages: %j', async (habits) => {
  const trial = await ConsumerTrial.start()
  const { it } = trial
  const backEnd = await connected(it, trial.leader, { id: 'back-end' })
  const states = numbers(1_500).map((n) => backEnd.publish(`state/${n}`, `-1${n}`, { retain: true }))
  await it.world.resolve(Promise.all(states))
  const { client } = await trial.connect('c', { ...habits, version: 5 })
  await it.world.resolve(client.subscribe('state/#', 1))
  const startMs = it.world.elapsedMs
  const waitedMs: number[] = []
  const { onPublish } = client
  client.onPublish = (packet) => {
    if (packet.topic === 'data') waitedMs.push(it.world.elapsedMs - startMs - 50 * Number(String(packet.payload)))
    onPublish!(packet)
  }
  for (const n of numbers(50)) {
    void backEnd.publish('data', n, { properties: { messageExpiryInterval: 2 } })
    await trial.wait(50)
  }
  await trial.wait(2_000)
  expect(waitedMs).toHaveLength(50)
  // The client is also busy with the earlier commands.
  expect(Math.max(...waitedMs)).toBeLessThan(400)
})

test('a repeated SUBSCRIBE right before a DISCONNECT gets its QoS 0 retained messages on the next connection', async () => {
  const trial = await ConsumerTrial.start()
  const { it } = trial
  const { topics } = await retainStates(trial)
  const resumeLater = async () => {
    await trial.wait(500)
    return connected(it, trial.follower, { id: 'c', ...PERSISTENT_SESSION })
  }
  const first = await resumeLater()
  await it.world.resolve(first.subscribe('state/#', 1))
  await trial.wait(5_000)
  first.leave('disconnect')

  const second = await resumeLater()
  second.send({ cmd: 'subscribe', messageId: 1_000, subscriptions: [{ topic: 'state/#', qos: 1, rh: 0 }] })
  second.leave('disconnect')
  const third = await resumeLater()
  await trial.wait(5_000)
  expect(second.got).toEqual([])
  expect(third.got.toSorted()).toEqual(topics)
})

test('a crash repeats no retained message of a SUBSCRIBE whose client has acknowledged them all', async () => {
  const trial = await ConsumerTrial.start()
  const { it } = trial
  const backEnd = await connected(it, trial.leader, { id: 'back-end' })
  await it.world.resolve(Promise.all(['a', 'b'].map((n) => backEnd.publish(`state/${n}`, n, { qos: 2, retain: true }))))
  const first = await connected(it, trial.follower, { id: 'c', ...PERSISTENT_SESSION })
  first.onPublish = ({ payload }) => {
    first.acknowledges = String(payload) !== 'live'
  }
  await it.world.resolve(Promise.all([first.subscribe('state/#', 2), first.publish('state/c', 'live')]))
  await trial.wait(2_000)
  expect(first.got).toEqual(['a', 'b', 'live'])

  it.crash(trial.follower)
  await trial.wait(30_000)
  const second = new ScriptedClient(it, trial.leader)
  await it.world.resolve(second.connect('c', PERSISTENT_SESSION))
  await trial.wait(5_000)
  expect(second.got).toEqual(['live'])
})
