/** A will precedes the messages of its client's next connection, whatever delays the will. */
import type { IConnectPacket } from 'mqtt-packet'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { sleep } from '../../../src/base/time/clock.ts'
import { FIRING_MS } from '../../../src/inbox/wills/store/will.ts'
import { WILL_WAIT_MS } from '../../../src/inbox/wills/will-attempts.ts'
import { Wills } from '../../../src/node/wills.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { votersOf } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

const TOPIC = 'status/device'
const WILL = { topic: TOPIC, payload: Buffer.from('offline'), qos: 1, retain: true } as const
const RETURNS: [string, Partial<IConnectPacket>][] = [
  ['with a clean session and no will', {}],
  ['with a will', { will: WILL }],
]

afterEach(() => void vi.restoreAllMocks())

/** Connects a clean and a persistent subscriber, whose id begins with `z`. */
async function subscribers(it: BrokerWorld, machine: Machine): Promise<[ScriptedClient, ScriptedClient]> {
  return [
    await connected(it, machine, { id: 'clean', filters: [TOPIC] }),
    await connected(it, machine, { id: 'z-stored', filters: [TOPIC], ...PERSISTENT_SESSION }),
  ]
}

async function cluster() {
  const it = await settledCluster(1, 3)
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const [near, far] = it.machines.filter((machine) => machine !== leader) as [Machine, Machine]
  return { it, leader, near, far, watchers: await subscribers(it, far) }
}

async function loseDevice(it: BrokerWorld, machine: Machine, fields: Partial<IConnectPacket> = {}): Promise<void> {
  const device = await connected(it, machine, { id: 'device', will: WILL, ...fields })
  device.leave('cut')
  await it.world.run(200)
}

/** Returns the time from the CONNECT to the acknowledgement of "online". */
async function returnOnline(it: BrokerWorld, machine: Machine, fields: Partial<IConnectPacket>): Promise<number> {
  const startMs = it.world.elapsedMs
  const device = await connected(it, machine, { id: 'device', ...fields })
  expect((await it.world.resolve(device.publish(TOPIC, 'online', { retain: true }))).code).toBe(0)
  return it.world.elapsedMs - startMs
}

async function expectOnline(it: BrokerWorld, machine: Machine, watchers: readonly ScriptedClient[]): Promise<void> {
  await it.world.run(FIRING_MS + 2_000)
  for (const { got } of watchers) expect(got).toEqual(['offline', 'online'])
  const late = await connected(it, machine, { id: 'late', filters: [TOPIC] })
  await it.world.run(200)
  expect(late.got).toEqual(['online'])
}

describe.each(fewerInCi(RETURNS))('a client that returns %s follows its will', (_, fields) => {
  test('if the leader dies while it publishes the will', async () => {
    const { it, leader, near, watchers } = await cluster()
    vi.spyOn(Wills.prototype, 'publishWill').mockReturnValueOnce(new Promise(() => {}))
    await loseDevice(it, near)
    it.crash(leader, { powerLoss: true })
    await returnOnline(it, near, fields)
    await expectOnline(it, near, watchers)
  })

  test('without delay, if the first attempt has failed', async () => {
    const { it, near, watchers } = await cluster()
    vi.spyOn(Wills.prototype, 'publishWill').mockRejectedValueOnce(new Error('no quorum'))
    await loseDevice(it, near)
    expect(await returnOnline(it, near, fields)).toBeLessThan(500)
    await expectOnline(it, near, watchers)
  })

  test("without delay, if the will waits for its tenant's rate", async () => {
    const { it, near, watchers } = await cluster()
    const rates = vi.spyOn(Wills.prototype, 'awaitRates').mockReturnValueOnce()
    await loseDevice(it, near)
    expect(await returnOnline(it, near, fields)).toBeLessThan(500)
    rates.mock.calls[0]![2](null)
    await expectOnline(it, near, watchers)
  })
})

test("a client follows its will if the leader's attempt never ends", async () => {
  const { it, near, watchers } = await cluster()
  vi.spyOn(Wills.prototype, 'publishWill').mockReturnValueOnce(new Promise(() => {}))
  await loseDevice(it, near)
  await returnOnline(it, near, {})
  await expectOnline(it, near, watchers)
})

describe("a will follows its client's earlier will", () => {
  const FIRST = { will: { ...WILL, payload: Buffer.from('first') } }
  const SECOND = { will: { ...WILL, payload: Buffer.from('second') } }

  async function expectInOrder(it: BrokerWorld, watchers: readonly ScriptedClient[], withinMs: number): Promise<void> {
    for (const ms of [withinMs, 2 * FIRING_MS]) {
      await it.world.run(ms)
      for (const { got } of watchers) expect(got).toEqual(['first', 'second'])
    }
  }

  test.each([
    ['fails', 1_000, 1_000],
    ['is still in flight after the wait', FIRING_MS, WILL_WAIT_MS + 500],
  ])('if the attempt to publish that one %s', async (_, failsAfterMs, withinMs) => {
    const { it, near, watchers } = await cluster()
    vi.spyOn(Wills.prototype, 'publishWill').mockImplementationOnce(async () => {
      await sleep(it.world.clock, failsAfterMs)
      throw new Error('no lease')
    })
    await loseDevice(it, near, FIRST)
    await loseDevice(it, near, SECOND)
    await expectInOrder(it, watchers, withinMs)
  })

  test('if that one fails again as the later one becomes due', async () => {
    const { it, near, watchers } = await cluster()
    const failure = new Error('no lease')
    // The attempts begin with the first loss, the return and the second loss.
    const publishWill = vi.spyOn(Wills.prototype, 'publishWill')
    publishWill.mockRejectedValueOnce(failure).mockRejectedValueOnce(failure).mockRejectedValueOnce(failure)
    await loseDevice(it, near, FIRST)
    await loseDevice(it, near, SECOND)
    await expectInOrder(it, watchers, 500)
  })

  test('and neither is published twice, if the earlier one is only slow', async () => {
    const { it, near, watchers } = await cluster()
    const { publishWill } = Wills.prototype
    const attempts = vi.spyOn(Wills.prototype, 'publishWill').mockImplementationOnce(async function (...args) {
      await sleep(it.world.clock, 2_000)
      return publishWill.apply(this, args)
    })
    await loseDevice(it, near, FIRST)
    await loseDevice(it, near, SECOND)
    await expectInOrder(it, watchers, 2_000)
    expect(attempts).toHaveBeenCalledTimes(2)
  })
})

test("a subscriber's range without a quorum stops no client, and gets the will first when it is back", async () => {
  const cut = Buffer.from(`${TENANT}\0p`).toString('hex')
  const fiveVoters = ['cluster', 'dist', 'retain'].map((name): [string, string] => [`services.${name}.voters`, '5'])
  const it = await settledCluster(1, 5, [...fiveVoters, ['services.inbox.preSplit', cut]], 5)
  const ranges = it.up[0]!.node!.ranges.storeReports.rangesOf('inbox')
  const own = votersOf(ranges.find(({ start }) => start === undefined)!)
  const other = votersOf(ranges.find(({ start }) => start !== undefined)!)
  const down = it.machines
    .filter(({ hostId }) => other.includes(hostId))
    .sort((a, b) => Number(own.includes(a.hostId)) - Number(own.includes(b.hostId)))
    .slice(0, 2)
  expect(down.filter(({ hostId }) => own.includes(hostId)).length).toBeLessThan(2)
  const machine = it.machines.find((each) => !down.includes(each))!
  const [clean, stored] = await subscribers(it, machine)
  const dashboard = await connected(it, machine, { id: 'dashboard', filters: ['data'], ...PERSISTENT_SESSION })
  stored.leave('disconnect')
  await it.world.run(200)
  for (const each of down) it.kill(each)
  await it.world.run(6_000)

  await loseDevice(it, machine)
  const device = await connected(it, machine, { id: 'device' })
  expect((await it.world.resolve(device.publish('data', 'reading'))).code).toBe(0)
  await it.world.run(5_000)
  expect([clean.got, dashboard.got]).toEqual([['offline'], ['reading']])

  for (const each of down) it.start(each)
  const online = { retain: true, messageId: 100 }
  while ((await it.world.resolve(device.publish(TOPIC, 'online', online))).code !== 0) await it.world.run(100)
  const back = await connected(it, machine, { id: 'z-stored', ...PERSISTENT_SESSION })
  await it.world.run(FIRING_MS + 2_000)
  for (const { got } of [clean, back]) expect([got[0], ...new Set(got.slice(1))]).toEqual(['offline', 'online'])
})
