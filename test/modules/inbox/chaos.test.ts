import { afterEach, describe, expect, test, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import { InboxObserver } from '../../../src/inbox/observer.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import type { Effect } from '../../../src/inbox/store/effects.ts'
import { inboxStart } from '../../../src/inbox/store/schema.ts'
import type { Command, InboxQueryResult, Query, Response } from '../../../src/inbox/store/tables.ts'
import { createStoreClient } from '../../../src/inbox/store-client.ts'
import { type ChaosOptions, chaosWorld } from '../../simulation/simulator/chaos.ts'
import { seeds } from '../../simulation/simulator/seeds.ts'
import { SimulatedEngine } from '../../simulation/simulator/simulated-engine.ts'
import { ClusterOfOne } from '../../support/cluster-of-one.ts'
import { readParts } from '../../support/scheduler.ts'
import { SimLinks } from './feed/links.ts'
import { Device, Fleet, Publisher } from './fleet.ts'
import { GroupFleet } from './fleet-group.ts'
import { TENANT } from './harness.ts'

type Options = Partial<ChaosOptions<Command, Response, Query, InboxQueryResult, Effect>>

/** Links keep breaking for this long. A run of 60 rounds takes about 3 s. */
const CUTS_MS = 4_000
const NAMES = ['a', 'c', 'j', 'k', 'q', 's', 'x']
const startOf = (name: string) => inboxStart(TENANT, name as InboxId)

function chaosOf(seed: number, options: Options) {
  const observer = new InboxObserver(silentLogger, (callback) => callback(), {
    after: (ms, callback) => chaos.world.clock.after(ms, callback),
  })
  const chaos = chaosWorld<Command, Response, Query, InboxQueryResult, Effect>({
    seed,
    coprocessor: () => ({ ...inboxCoprocessor }),
    makeObserver: () => observer,
    splits: [startOf('h'), startOf('p')],
    splitKey: (world) => startOf(NAMES[world.random.below(NAMES.length)]!),
    crashMs: 600,
    splitMs: 500,
    hangMs: 1_500,
    ...options,
  })
  return { chaos, observer }
}

type Watcher = () => ReturnType<Device['target']> | null
type Setup = (made: ReturnType<typeof chaosOf>, watcher: Watcher) => Fleet

/** The clients connect to the node that has the ranges. */
const together: Setup = ({ chaos, observer }, watcher) => {
  const { world, client } = chaos
  const { peers } = new ClusterOfOne('n1', world.clock, world.defer)
  const fleet = new Fleet(world, client, observer, watcher, { peers, led: () => chaos.store?.led('inbox') ?? [] })
  fleet.inbox.start(fleet)
  return fleet
}

/** The clients connect to a node without a replica, behind a link that breaks at random. */
const apart: Setup = ({ chaos, observer }, watcher) => {
  const { world, client } = chaos
  const { defer, clock, random } = world
  const links = new SimLinks({
    defer,
    after: (ms, callback) => clock.after(ms, callback),
    delayMs: () => random.below(4),
  })
  const led = () => (chaos.store?.ranges() ?? []).filter(({ leads }) => leads).map(({ descriptor }) => descriptor)
  const others = (name: string) => ({ peers: links.node(name).peers, led })
  const back = createStoreClient({
    ranges: client,
    observer,
    clock,
    defer,
    scheduler: new Scheduler({ clock, defer }),
    ...readParts(clock, defer),
    log: silentLogger,
    node: 'store',
    others: others('store'),
    leases: new ClusterOfOne('store', clock, defer).nodeLeases(),
    isOpen: () => true,
  })
  const mqttNode = new InboxObserver(silentLogger, defer, clock)
  const fleet = new Fleet(world, client, mqttNode, watcher, { ...others('n1'), led: () => [] })
  back.start(fleet)
  fleet.inbox.start(fleet)
  const cut = () => {
    if (world.elapsedMs > CUTS_MS) return
    links.cut()
    clock.after(random.below(800), cut)
  }
  clock.after(random.below(800), cut)
  return fleet
}

/** Runs reconnecting sessions, publishers and wills under faults, then drains all queues and checks the results. */
async function run(seed: number, options: Options = {}, rounds = 60, setup = together): Promise<Fleet> {
  const made = chaosOf(seed, options)
  const { chaos } = made
  const { world } = chaos
  const watcher = { target: null as ReturnType<Device['target']> | null }
  const fleet = setup(made, () => watcher.target)
  const watching = new Device(fleet, 'will-watcher', 1)
  await world.resolve(watching.connect())
  watcher.target = watching.target()
  const devices = NAMES.map((name, i) => new Device(fleet, name, i % 2 === 0 ? 1 : 2))
  const publishers = [new Publisher(fleet, 'p1'), new Publisher(fleet, 'p2')]
  await world.resolve(
    Promise.all([...devices.map((each) => each.connect()), ...publishers.map((each) => each.start())]),
  )
  const fail = (error: unknown) => world.fail(error)
  for (let round = 0; round < rounds; round++) {
    for (const publisher of publishers) {
      for (let burst = world.random.below(6); burst > 0; burst--) {
        const qos = world.random.below(2) === 0 ? 1 : 2
        publisher
          .publish(
            qos,
            devices.filter((device) => device.qos === qos),
          )
          .catch(fail)
      }
    }
    const device = devices[world.random.below(devices.length)]!
    if (!device.busy) {
      const how = (['disconnect', 'lost', 'silent'] as const)[world.random.below(3)]!
      device
        .disconnect(how)
        .then(() => device.connect())
        .catch(fail)
    }
    await world.run(world.random.float() * 100)
  }
  chaos.calm()
  await world.runUntil(() => publishers.every(({ open }) => open === 0) && devices.every(({ busy }) => !busy), 120_000)
  await world.runUntil(() => drained(devices, publishers), 120_000)
  // Unconfirmed wills are published again after 30 s.
  await world.run(200_000)
  check(fleet, devices, publishers)
  for (const device of devices) {
    const head = await world.resolve(fleet.inbox.head(device.owner!))
    expect(head, device.name).toMatchObject({ queuedMessages: 0, queuedBytes: 0 })
  }
  expect(chaos.health()).toEqual([])
  return fleet
}

/** Runs a group with reconnecting members under faults, then drains its queue and checks the results. */
async function runGroup(seed: number, ordered: boolean, setup = together): Promise<GroupFleet> {
  const made = chaosOf(seed, {})
  const { chaos, observer } = made
  const { world } = chaos
  const fleet = setup(made, () => null)
  const group = new GroupFleet(fleet, { tenant: TENANT, group: 'g', filter: 'f', ordered }, ['a', 'k', 's'])
  const fail = (error: unknown) => world.fail(error)
  await world.resolve(Promise.all(group.members.map((member) => member.connect())))
  for (let round = 0; round < 60; round++) {
    for (let burst = world.random.below(6); burst > 0; burst--) group.publish(world.random.below(2) === 0 ? 1 : 2)
    const member = group.members[world.random.below(3)]!
    if (!member.busy && world.random.below(2) === 0) {
      member
        .disconnect(world.random.below(2) === 0)
        .then(() => member.connect())
        .catch(fail)
    }
    await world.run(world.random.float() * 100)
  }
  chaos.calm()
  const done = () => group.open === 0 && group.members.every(({ busy }) => !busy)
  await world.runUntil(done, 120_000)
  const all = () => {
    const delivered = new Set(group.delivered.map(({ payload }) => payload))
    return group.acknowledged.every((payload) => delivered.has(payload))
  }
  await world.runUntil(all, 120_000)
  await world.run(10_000)
  expect(fleet.faults).toEqual([])
  expect(observer.stats()).toMatchObject({ queuedMessages: 0, queuedBytes: 0 })
  expect(chaos.health()).toEqual([])
  return group
}

function drained(devices: readonly Device[], publishers: readonly Publisher[]): boolean {
  return devices.every((device) => {
    const delivered = new Set(device.delivered)
    return publishers.every(({ acknowledged }) =>
      (acknowledged.get(device.name) ?? []).every((each) => delivered.has(each)),
    )
  })
}

function check(fleet: Fleet, devices: readonly Device[], publishers: readonly Publisher[]): void {
  expect(fleet.faults).toEqual([])
  for (const device of devices) {
    for (const { name } of publishers) {
      const own = device.delivered.filter((payload) => payload.startsWith(`${name} `))
      // QoS 2 must arrive once. For QoS 1, only the first copy of each message is checked for order.
      if (device.qos === 2) expect(new Set(own).size, `${device.name} received a duplicate`).toBe(own.length)
      const numbers = [...new Set(own)].map((payload) => Number(payload.split(' ')[1]))
      expect(numbers, `${device.name} received ${name} out of order`).toEqual(numbers.toSorted((a, b) => a - b))
    }
  }
  const due = devices.flatMap(({ willsDue }) => willsDue)
  expect(fleet.willsStored.toSorted(), 'wills fire once').toEqual(due.toSorted())
}

describe('sessions under chaos', () => {
  afterEach(() => vi.restoreAllMocks())

  test.each(seeds(6, 1))('no message is lost, duplicated or reordered, and wills fire once, seed %i', async (seed) => {
    const fleet = await run(seed)
    expect(fleet.willsAnnounced).toBeGreaterThan(0)
  })

  test.each(seeds(6, 1))(
    'each message of a group goes to one member, QoS 2 never to a second one, seed %i',
    async (seed) => {
      const { delivered, acknowledged } = await runGroup(seed, seed % 2 === 0)
      expect(acknowledged.length).toBeGreaterThan(50)
      const exactly = delivered.map(({ payload }) => payload).filter((payload) => payload.startsWith('q2'))
      expect(exactly.toSorted()).toEqual(acknowledged.filter((payload) => payload.startsWith('q2')).toSorted())
    },
  )

  test.each(seeds(6, 1))('the guarantees also hold on a node without a replica, seed %i', async (seed) => {
    const fleet = await run(seed, {}, 60, apart)
    expect(fleet.willsAnnounced).toBeGreaterThan(0)
    const { acknowledged, delivered } = await runGroup(seed, seed % 2 === 0, apart)
    const exactly = delivered.map(({ payload }) => payload).filter((payload) => payload.startsWith('q2'))
    expect(exactly.toSorted()).toEqual(acknowledged.filter((payload) => payload.startsWith('q2')).toSorted())
  })

  test('acknowledging before the sync is caught', async () => {
    const { write } = SimulatedEngine.prototype
    vi.spyOn(SimulatedEngine.prototype, 'write').mockImplementation(function (this: SimulatedEngine, batch) {
      return write.call(this, { ...batch, sync: false })
    })
    let caught = 0
    for (const seed of [1, 2, 3]) await run(seed, { crashMs: 300 }, 40).catch(() => caught++)
    expect(caught).toBe(3)
  })
})
