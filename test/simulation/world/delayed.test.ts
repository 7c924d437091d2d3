import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { NOT_FORMED } from '../../../src/cluster/feature-gates.ts'
import { DelayedStoreClient } from '../../../src/delayed/store-client.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { Router } from '../../../src/mqtt/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { runDelayed } from './delayed-check.ts'
import { checkDisk } from './disks.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const acme = TENANT as TenantId
const other = 'other' as TenantId
const ALL = { filter: null, after: null, limit: 100 }
/** `DELAYED_SEEDS=100` runs more seeds. */
const SEEDS = Array.from({ length: Number(process.env.DELAYED_SEEDS ?? 2) }, (_, at) => at + 1)

function restoreMocks(): void {
  onTestFinished(() => void vi.restoreAllMocks())
}

async function oneNode() {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  return { it, world: it.world, machine, node: machine.node!, parts: machine.node!.dataPlane.parts }
}

function publish(machine: Machine, tenant: TenantId, topic: string, payload: string): Promise<number> {
  const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  const message: Message = { ...fields, topic, payload: Buffer.from(payload), publisher: 'api' }
  return machine.node!.dataPlane.parts.router.publish('api', tenant, message)
}

function leaderOf(it: BrokerWorld): Machine {
  return it.up.find(({ node }) => node!.ranges.led('delayed').length > 0)!
}

const numbers = (count: number) => Array.from({ length: count }, (_, at) => `${at}`)

describe('under faults', () => {
  test.each(fewerInCi(SEEDS))('seed %i: delayed messages arrive once, in order and not early', async (seed) => {
    expect(await runDelayed(seed)).toBeGreaterThan(5)
  })

  test('a planted bug is caught: due messages are published without their numbers', { tags: 'long' }, async () => {
    restoreMocks()
    const { publish } = Router.prototype
    vi.spyOn(Router.prototype, 'publish').mockImplementation(function (this: Router, origin, tenant, message) {
      return publish.call(this, origin, tenant, message)
    })
    await expect(untilCaught()).rejects.toThrow(/M13: .* twice/)
  })

  test('a planted bug is caught: a retransmitted QoS 2 publish is stored again', { tags: 'long' }, async () => {
    restoreMocks()
    const { add } = DelayedStoreClient.prototype
    vi.spyOn(DelayedStoreClient.prototype, 'add').mockImplementation(function (this: DelayedStoreClient, tenant, each) {
      return add.call(this, tenant, { ...each, dedup: null })
    })
    // The second copy is either delivered too, or cancelled in place of the first.
    await expect(untilCaught()).rejects.toThrow(/M13: .* (twice|cancelled)/)
  })

  async function untilCaught(): Promise<void> {
    for (let seed = 1; seed <= 12; seed++) await runDelayed(seed, { crash: 1_000 })
  }

  test('a transfer of leadership repeats nothing, and the loss of the leader at most one batch', async () => {
    const it = await settledCluster(3, 3)
    const { world } = it
    await world.resolve(Promise.all(numbers(2_000).map((each) => publish(it.up[0]!, acme, '$delayed/8/t', each))))
    const [first, [second, third]] = [leaderOf(it), it.up.filter((each) => each !== leaderOf(it))]
    const clean = await connected(it, third!, { id: 'clean', filters: ['t'] })
    const stored = await connected(it, third!, { id: 'stored', filters: ['t'], ...PERSISTENT_SESSION })
    await world.runUntil(() => clean.got.length > 100, 20_000)
    const { ranges } = first.node!
    await world.resolve(ranges.store.transfer(ranges.led('delayed')[0]!.id, second!.hostId))
    await world.runUntil(() => clean.got.length > 1_000, 20_000)
    expect(clean.got).toEqual(numbers(clean.got.length))
    it.kill(second!)
    await world.runUntil(() => stored.got.length >= 2_000 && new Set(clean.got).size === 2_000, 60_000)
    await world.run(3_000)
    expect(stored.got).toEqual(numbers(2_000))
    expect(clean.got.length).toBeLessThanOrEqual(2_256)
  })
})

test('nothing is created before the first message, which needs a cluster that has formed', async () => {
  restoreMocks()
  const { it, world, machine, node, parts } = await oneNode()
  expect(await world.resolve(parts.delayed.list(acme, ALL))).toEqual({ messages: [], next: null })
  vi.spyOn(node.ranges.meta.state, 'isFormed', 'get').mockReturnValue(false)
  const client = await connected(it, machine, { id: 'p' })
  expect((await world.resolve(client.publish('$delayed/1/t', 'x'))).code).toBe(0x83)
  await expect(world.resolve(publish(machine, acme, '$delayed/1/t', 'x'))).rejects.toThrow(NOT_FORMED)
  expect(node.ranges.led('delayed')).toEqual([])
})

test("a backlog or a failing queue of one tenant does not hold up another's message", async () => {
  restoreMocks()
  const { it, world, machine, parts } = await oneNode()
  const clean = await connected(it, machine, { id: 'clean', filters: ['t'] })
  const stored = await connected(it, machine, { id: 'stored', filters: ['t'], ...PERSISTENT_SESSION })
  const bystander = await connected(it, machine, { id: 'b', filters: ['t'], username: 'other/u' })
  await world.resolve(Promise.all(numbers(3_000).map((each) => publish(machine, acme, '$delayed/2/t', each))))
  await world.resolve(publish(machine, other, '$delayed/2/t', 'first'))
  await world.runUntil(() => bystander.got.length === 1, 5_000)
  expect(clean.got.length).toBeLessThan(1_500)

  const insert = vi.spyOn(parts.inbox, 'insert').mockImplementation((_tenant, _insert, done) => {
    done(new BrokerError('NO_QUORUM', 'No quorum'), null)
  })
  await world.run(3_000)
  await world.resolve(publish(machine, other, '$delayed/0/t', 'second'))
  await world.runUntil(() => bystander.got.length === 2, 500)
  const [oldest] = (await world.resolve(parts.delayed.list(acme, ALL))).messages
  expect(await world.resolve(parts.delayed.cancel(acme, oldest!.id))).toBe('publishing')
  insert.mockRestore()
  await world.runUntil(() => clean.got.length >= 3_000 && stored.got.length >= 3_000, 30_000)
  expect([clean.got, stored.got]).toEqual([numbers(3_000), numbers(3_000)])
})

test('a message over a fan-out limit is dropped and counted, and the next one is delivered', async () => {
  const { it, world, machine, node, parts } = await oneNode()
  node.settings.set(acme, { queueFanoutMax: 1 })
  const one = await connected(it, machine, { id: 'a', filters: ['#'], ...PERSISTENT_SESSION })
  await connected(it, machine, { id: 'b', filters: ['wide'], ...PERSISTENT_SESSION })
  const drop = vi.spyOn(node.events, 'drop')
  for (const topic of ['wide', 'narrow']) await world.resolve(publish(machine, acme, `$delayed/1/${topic}`, topic))
  await world.run(2_000)
  expect(one.got).toEqual(['narrow'])
  expect(drop.mock.calls).toEqual([['quota', acme, 'api', 'wide', 1]])
  expect(await world.resolve(parts.delayed.usage(acme))).toEqual({ messages: 0, bytes: 0 })
})

test('messages are listed, cancelled, exported and restored across a split, and survive a restart', async () => {
  const { it, world, machine, node, parts } = await oneNode()
  const { delayed } = parts
  for (const [tenant, topic] of [
    [acme, '30/a/late'],
    [acme, '20/a/soon'],
    [acme, '25/$own'],
    [other, '20/a/soon'],
  ] as const) {
    await world.resolve(publish(machine, tenant, `$delayed/${topic}`, topic))
  }
  await world.resolve(node.ranges.store.split('delayed', node.ranges.splitKeyNear('delayed', Buffer.from('other\0m'))!))
  const page = await world.resolve(delayed.list(acme, { ...ALL, limit: 2 }))
  const rest = await world.resolve(delayed.list(acme, { ...ALL, after: page.next }))
  expect([...page.messages, ...rest.messages].map(({ message }) => message.topic)).toEqual(['a/soon', '$own', 'a/late'])
  expect(await world.resolve(delayed.get(other, rest.messages[0]!.id))).toBeNull()

  const left = await world.resolve(delayed.exportPage(null, null))
  const right = await world.resolve(delayed.exportPage(null, left.next))
  expect([left.messages.length, right.messages.length, right.next]).toEqual([3, 1, null])
  expect((await world.resolve(delayed.exportPage(acme, left.next))).messages).toEqual([])
  expect(await world.resolve(delayed.cancelMatching(acme, { ...ALL, filter: 'a/#' }))).toEqual({
    cancelled: 2,
    next: null,
  })
  for (const call of [delayed.preview, delayed.restore]) {
    expect(await world.resolve(call.call(delayed, left.messages))).toEqual(['restored', 'present', 'restored'])
  }
  expect(await world.resolve(delayed.cancel(acme, page.messages[0]!.id))).toBe('cancelled')

  await it.stop(machine)
  it.start(machine)
  await it.untilReady()
  const ours = await connected(it, machine, { id: 's', filters: ['a/#'] })
  const theirs = await connected(it, machine, { id: 's', filters: ['a/#'], username: 'other/u' })
  await world.run(31_000)
  expect([ours.got, theirs.got]).toEqual([['30/a/late'], ['20/a/soon']])
  expect(checkDisk(machine)).toBeNull()
})
