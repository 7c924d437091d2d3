import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { Store } from '../../../../src/kv/store/store.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver } from '../toy.ts'

const NAMES = ['s1', 's2', 's3']
const ENTRIES = 100
const APPLY_MS = 10
const SPLITS = ['kb', 'kc', 'kd']

test('a follower that catches up on slow entries of several ranges yields to the event loop', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  let lagging = ''
  let isCutOff = true
  /** The packets for the lagging store, which all arrive together. */
  const delayed: (() => void)[] = []
  /** The time that the lagging store has spent on entries: in total, in the current turn, and in its longest turn. */
  const busyMs = { total: 0, turn: 0, longest: 0 }
  const turnsMs: number[] = []
  const nodes = NAMES.map((name) => {
    const machine = world.process(name)
    machine.restart()
    const [clock, defer] = [machine.clock(), machine.defer()]
    const store = new Store({
      engine: machine.disk('db'),
      clock: {
        now: () => clock.now(),
        after: (ms, callback) => clock.after(ms, callback),
        monotonic: () => clock.monotonic() + (name === lagging ? busyMs.total : 0),
      },
      defer: (callback) =>
        defer(() => {
          if (name === lagging) {
            if (busyMs.turn > 0) turnsMs.push(busyMs.turn)
            busyMs.turn = 0
          }
          callback()
        }),
      random: world.random,
      storeId: name,
      log: silentLogger,
      send: (to, packets) => world.network.send(name, to, packets),
    })
    const toy = new Toy()
    const mutate = toy.mutate.bind(toy)
    toy.mutate = (...args) => {
      if (name === lagging) {
        busyMs.total += APPLY_MS
        busyMs.turn += APPLY_MS
        busyMs.longest = Math.max(busyMs.longest, busyMs.turn)
      }
      return mutate(...args)
    }
    const transport = store.open(toy, new ToyObserver(), { splits: SPLITS.map(bytes), stores: NAMES })
    machine.attach((from, packets) => {
      const receive = () => store.receive(from, packets as never)
      if (isCutOff && name === lagging) delayed.push(receive)
      else receive()
    })
    return { name, store, transport }
  })
  await world.run(5000)
  lagging = nodes.find(({ store }) => store.ranges().every(({ leads }) => !leads))!.name
  for (let i = 0; i < ENTRIES; i++) {
    const range = i % (SPLITS.length + 1)
    const key = `${'abcd'[range]}${i}`
    const leader = nodes.find(({ store }) => store.ranges()[range]!.leads)!
    const { id, epoch } = leader.store.ranges()[range]!.descriptor
    const commands: ToyCommand[] = [{ type: 'append', key, word: 'x' }]
    const run = { stream: '', answered: 0, previous: 0, first: 1, count: 1 }
    const batch = {
      range: id,
      epochVersion: epoch.version,
      run,
      commands,
      keys: [bytes(`k${key}`)],
      bytes: 10,
      early: false,
    }
    leader.transport.propose(leader.name, batch, () => {})
    await world.run(50)
  }
  isCutOff = false
  for (const receive of delayed) receive()
  await world.run(10_000)
  expect(busyMs.total).toBe(ENTRIES * APPLY_MS)
  expect(busyMs.longest).toBeLessThanOrEqual(200)
  // Once the cost of an entry is known, each range applies at most one beyond the budget of 50 ms.
  expect(Math.max(...turnsMs.slice(1)), String(turnsMs)).toBeLessThanOrEqual(50 + (SPLITS.length + 1) * APPLY_MS)
})

test('a sole replica keeps the entries that it has applied ahead until Raft has reported them as committed', async () => {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  const cluster = new SimulatedCluster({
    world,
    stores: ['s1'],
    voters: 1,
    splits: [],
    coprocessor: () => new Toy(),
    makeObserver: () => new ToyObserver(),
    // Every batch is full, so two entries are in flight, and only one is reported as committed in each turn.
    store: { limits: { applyMsMax: 0, entryCommandsMax: 1, deferredMsMax: 0 } },
  })
  const clients = Array.from({ length: 8 }, () => cluster.client())
  let acknowledged = 0
  for (const [i, client] of clients.entries()) {
    const append = async () => {
      for (let n = 0; n < 20; n++) {
        await client.mutate(bytes(`k${i}`), { type: 'append', key: `${i}`, word: 'x' })
        acknowledged++
      }
    }
    void append()
  }
  await world.run(30_000)
  expect(acknowledged).toBe(160)
})
