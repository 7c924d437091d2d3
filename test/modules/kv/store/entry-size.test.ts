import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { Store } from '../../../../src/kv/store/store.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, ToyObserver } from '../toy.ts'

const BATCH = 50
const BATCHES = 60

test.each([
  [0, 3_000],
  [1 / 8, 400],
  [1, 250],
])('if a command takes %d ms, the largest log entry has %i commands', async (commandMs, largest) => {
  const world = new World({ seed: 1 })
  const machine = world.process('s1')
  machine.restart()
  const clock = machine.clock()
  let busyMs = 0
  const store = new Store({
    engine: machine.disk('db'),
    clock: { now: () => clock.now(), after: (ms, callback) => clock.after(ms, callback), monotonic: () => busyMs },
    defer: machine.defer(),
    random: world.random,
    storeId: 's1',
    log: silentLogger,
    send: () => {},
  })
  const toy = new Toy()
  const mutate = toy.mutate.bind(toy)
  const sizes: number[] = []
  toy.mutate = (commands, ...rest) => {
    sizes.push(commands.length)
    busyMs += commands.length * commandMs
    return mutate(commands, ...rest)
  }
  const transport = store.open(toy, new ToyObserver(), { splits: [], stores: ['s1'] })
  await world.run(5_000)
  const { id, epoch } = store.ranges()[0]!.descriptor
  let answered = 0
  const propose = (key: string) => {
    const commands = Array.from({ length: BATCH }, () => ({ type: 'append', key, word: 'x' }))
    const run = { stream: '', answered: 0, previous: 0, first: 1, count: BATCH }
    const batch = { range: id, epochVersion: epoch.version, run, commands, keys: [bytes(`k${key}`)], bytes: 10 }
    transport.propose('s1', { ...batch, early: false }, (error) => (answered += error === null ? 1 : 0))
  }
  propose('first')
  await world.run(1_000)
  for (let i = 0; i < BATCHES; i++) propose(String(i))
  await world.run(5_000)
  expect({ answered, largest: Math.max(...sizes) }).toEqual({ answered: BATCHES + 1, largest })
})

test('the busy ranges of a lone node take turns, so that their entries do not add up to a stall', async () => {
  const world = new World({ seed: 1 })
  const machine = world.process('s1')
  machine.restart()
  const [clock, defer] = [machine.clock(), machine.defer()]
  const busyMs = { total: 0, turn: 0, longest: 0 }
  const store = new Store({
    engine: machine.disk('db'),
    clock: {
      now: () => clock.now(),
      after: (ms, callback) => clock.after(ms, callback),
      monotonic: () => busyMs.total,
    },
    defer: (callback) =>
      defer(() => {
        busyMs.turn = 0
        callback()
      }),
    random: world.random,
    storeId: 's1',
    log: silentLogger,
    send: () => {},
  })
  const toy = new Toy()
  const mutate = toy.mutate.bind(toy)
  toy.mutate = (...args) => {
    busyMs.total += 40
    busyMs.turn += 40
    busyMs.longest = Math.max(busyMs.longest, busyMs.turn)
    return mutate(...args)
  }
  const keys = [...'abcdefghijklmnop']
  const splits = keys.slice(1).map((key) => bytes(`k${key}`))
  const transport = store.open(toy, new ToyObserver(), { splits, stores: ['s1'] })
  await world.run(5_000)
  const answered: string[] = []
  for (const [i, key] of keys.entries()) {
    const { id, epoch } = store.ranges()[i]!.descriptor
    const commands = [{ type: 'append', key, word: 'x' }]
    const run = { stream: '', answered: 0, previous: 0, first: 1, count: 1 }
    const batch = { range: id, epochVersion: epoch.version, run, commands, keys: [bytes(`k${key}`)], bytes: 10 }
    transport.propose('s1', { ...batch, early: false }, (error) => answered.push(error?.message ?? key))
  }
  await world.run(5_000)
  expect(answered).toEqual(keys)
  expect(busyMs.longest).toBe(80)
})
