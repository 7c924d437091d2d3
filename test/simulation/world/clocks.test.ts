import { describe, expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { led, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
/** The simulated world starts in 2001. */
const TO_1970_MS = -1_000_000_000_000
const STEPS_MS = [5_000, -5_000, 3 * HOUR_MS, -3 * HOUR_MS, 300 * YEAR_MS, TO_1970_MS]

/** One node for each wall clock offset. */
async function cluster(skewsMs: readonly number[]): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 3, nodes: skewsMs.length })
  for (const machine of it.machines) {
    machine.process.skewMs = skewsMs[machine.index]!
    it.start(machine)
    if (machine.index === 0) await it.untilReady()
  }
  await until(it, () => led(it).length === 3 && led(it).every((range) => votersOf(range).length === skewsMs.length))
  await it.untilReady()
  return it
}

let clients = 0

async function retain(it: BrokerWorld, caller: ScriptedClient, payload: string): Promise<void> {
  expect((await it.world.resolve(caller.publish('lamp', payload, { retain: true }))).code).toBeLessThan(0x80)
}

async function retained(it: BrokerWorld, machine: Machine, topic = 'lamp'): Promise<string[]> {
  const reader = await connected(it, machine, { id: `reader-${++clients}`, filters: [topic] })
  await it.world.run(200)
  reader.line.cut()
  return reader.got
}

async function hasSession(it: BrokerWorld, machine: Machine, id: string): Promise<boolean> {
  const { code, present } = await it.world.resolve(new ScriptedClient(it, machine).connect(id, PERSISTENT_SESSION))
  expect(code).toBe(0)
  return present
}

/** Starts one duration of each kind that ends in 20 s, and one that ends in 600 s. */
async function startDurations(it: BrokerWorld, machine: Machine): Promise<void> {
  const reader = await connected(it, machine, { id: 'reader', filters: ['queue', 'will'], ...PERSISTENT_SESSION })
  reader.line.cut()
  const publisher = await connected(it, machine, { id: 'publisher' })
  for (const seconds of [20, 600]) {
    const will = {
      topic: 'will',
      payload: `will ${seconds}`,
      qos: 1,
      properties: { willDelayInterval: seconds },
    } as const
    const session = { clean: false, properties: { sessionExpiryInterval: seconds } }
    const callers = [
      await connected(it, machine, { id: `session-${seconds}`, ...session }),
      await connected(it, machine, { id: `will-${seconds}`, will, ...PERSISTENT_SESSION }),
    ]
    for (const { line } of callers) line.cut()
    const options = { properties: { messageExpiryInterval: seconds } }
    await it.world.resolve(publisher.publish('queue', `queued ${seconds}`, options))
    await it.world.resolve(publisher.publish(`kept/${seconds}`, `retained ${seconds}`, { ...options, retain: true }))
  }
  await it.world.run(500)
}

/** The short durations have ended, and the long ones have run for `seconds`. */
async function expectDurations(it: BrokerWorld, machine: Machine, seconds: number): Promise<void> {
  const reader = await connected(it, machine, { id: 'reader', ...PERSISTENT_SESSION })
  await it.world.run(500)
  expect(reader.got).toEqual(['queued 600', 'will 20'])
  expect(Math.abs(600 - seconds - reader.expirySeconds!)).toBeLessThanOrEqual(2)
  expect(await retained(it, machine, 'kept/+')).toEqual(['retained 600'])
  expect(await hasSession(it, machine, 'session-20')).toBe(false)
  expect(await hasSession(it, machine, 'session-600')).toBe(true)
}

test('the last acknowledged retained message wins between nodes with any wall clocks', async () => {
  const it = await cluster([0, -5_000, 10 * YEAR_MS])
  const callers: ScriptedClient[] = []
  for (const machine of it.machines) callers.push(await connected(it, machine, { id: machine.name }))
  for (const first of callers) {
    for (const second of callers) {
      await retain(it, first, 'ON')
      await retain(it, second, 'OFF')
      expect(await retained(it, it.machines[0]!)).toEqual(['OFF'])
      await retain(it, first, '')
      expect(await retained(it, it.machines[0]!)).toEqual([])
    }
  }
})

test('a retained message is acknowledged only when the other nodes have passed its timestamp', async () => {
  const it = await cluster([0, 0, 0])
  const [first, second] = it.machines as [Machine, Machine]
  const caller = await connected(it, first, { id: 'publisher' })
  // The hybrid clock runs ahead of cluster time when a node issues more than 1,024 timestamps in a millisecond.
  const timestamp = first.node!.clock.hlc.next(first.node!.clock.now() + 500)
  await retain(it, caller, 'ON')
  expect(second.node!.clock.hlc.next(second.node!.clock.now())).toBeGreaterThan(timestamp)
})

test('no step of any node closes a connection or makes a node unready', async () => {
  const it = await cluster([0, 0, 0])
  const will = { topic: 'will', payload: 'gone', qos: 1 } as const
  const callers: ScriptedClient[] = []
  for (const machine of it.machines)
    callers.push(await connected(it, machine, { id: machine.name, will, ...PERSISTENT_SESSION }))
  for (const [index, skewMs] of STEPS_MS.entries()) {
    it.machines[index % 3]!.process.skewMs = skewMs
    await it.world.run(4_000)
    expect(it.machines.map(({ node }) => node!.ready)).toEqual([true, true, true])
    for (const caller of callers) await retain(it, caller, `after ${skewMs}`)
  }
  expect(callers.map(({ closed }) => closed)).toEqual([false, false, false])
})

describe.each([1, 3])('durations on %i nodes', (nodes) => {
  const start = () => cluster(Array.from({ length: nodes }, (_, index) => index * -HOUR_MS))
  const stepsMs = nodes === 1 ? STEPS_MS : fewerInCi([300 * YEAR_MS, TO_1970_MS])

  test.each(stepsMs)('are not changed by a step of %i ms on every node', async (skewMs) => {
    const it = await start()
    await startDurations(it, it.machines[0]!)
    for (const { process } of it.machines) process.skewMs = skewMs
    await it.world.run(17_000)
    expect(await retained(it, it.machines[0]!, 'kept/20')).toEqual(['retained 20'])
    await it.world.run(4_000)
    await expectDurations(it, it.machines.at(-1)!, 22)
  })

  test.each(stepsMs)('count the downtime of all processes exactly, across a step of %i ms', async (skewMs) => {
    const it = await start()
    await startDurations(it, it.machines[0]!)
    const fromMs = it.world.elapsedMs
    for (const machine of it.machines) it.kill(machine)
    await it.world.run(60_000)
    for (const machine of it.machines) {
      machine.process.skewMs = skewMs
      it.start(machine)
    }
    await it.untilReady()
    await it.world.run(3_000)
    await expectDurations(it, it.machines.at(-1)!, (it.world.elapsedMs - fromMs) / 1_000 + 1)
  })

  test.each(stepsMs)('do not count the time with all power off, across a step of %i ms', async (skewMs) => {
    const it = await start()
    await startDurations(it, it.machines[0]!)
    await retain(it, await connected(it, it.machines[0]!, { id: 'before' }), 'ON')
    for (const machine of it.machines) it.crash(machine, { powerLoss: true })
    await it.world.run(2 * HOUR_MS)
    for (const machine of it.machines) {
      machine.process.skewMs = skewMs
      it.start(machine)
    }
    await it.untilReady()
    const last = it.machines.at(-1)!
    await retain(it, await connected(it, last, { id: 'after' }), 'OFF')
    expect(await retained(it, last)).toEqual(['OFF'])
    await it.world.run(21_000)
    expect(await hasSession(it, last, 'session-20')).toBe(false)
    expect(await hasSession(it, last, 'session-600')).toBe(true)
  })
})

test('a node that was powered off catches up, and a publish that waited for that wins', async () => {
  const it = await cluster([0, 0, 0])
  const [first, , third] = it.machines as [Machine, Machine, Machine]
  it.crash(third, { powerLoss: true })
  await it.world.run(40_000)
  await retain(it, await connected(it, first, { id: 'before' }), 'ON')
  it.isolate(third)
  third.time.resetTo1970()
  it.start(third)
  const late = await connected(it, third, { id: 'after' })
  const published = late.publish('lamp', 'OFF', { retain: true })
  await it.world.run(50)
  expect(first.node!.clock.now() - third.node!.clock.now()).toBeGreaterThan(20_000)
  it.heal()
  expect((await it.world.resolve(published)).code).toBeLessThan(0x80)
  expect(await retained(it, first)).toEqual(['OFF'])
})

test('a node that kept running while the quorum was powered off does not expire its new sessions', async () => {
  const it = await cluster([0, 0, 0])
  const [first, second, third] = it.machines as [Machine, Machine, Machine]
  it.isolate(third)
  for (const machine of [first, second]) it.crash(machine, { powerLoss: true })
  await it.world.run(120_000)
  for (const machine of [first, second]) it.start(machine)
  await until(it, () => first.node!.ready && led(it).length === 3)
  const caller = await connected(it, first, { id: 'device', clean: false, properties: { sessionExpiryInterval: 60 } })
  caller.line.cut()
  it.heal()
  await it.untilReady()
  await it.world.run(2_000)
  expect(Math.abs(third.node!.clock.now() - first.node!.clock.now())).toBeLessThan(25)
  expect(await hasSession(it, third, 'device')).toBe(true)
})
