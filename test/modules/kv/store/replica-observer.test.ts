import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { RangeTransport } from '../../../../src/kv/client/transport.ts'
import type { HeldResponse } from '../../../../src/kv/store/replica/watcher.ts'
import type { WatchedReplica } from '../../../../src/kv/store/replica-observer.ts'
import { Store } from '../../../../src/kv/store/store.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver, type ToyQuery, type ToyResponse } from '../toy.ts'

/** Starts three stores with watched replicas. `log` has each store's events. */
function setup(holds = false) {
  const world = new World({ seed: 1, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax: 2 } })
  const names = ['s1', 's2', 's3']
  const log = new Map<string, string[]>(names.map((name) => [name, []]))
  const replicas = new Map<string, WatchedReplica>()
  const held: { index: number; answer: HeldResponse }[] = []
  const stores = new Map<string, Store>()
  const transports = new Map<string, RangeTransport<ToyCommand, ToyResponse, ToyQuery, string | null>>()
  for (const name of names) {
    const machine = world.process(name)
    machine.restart()
    const store = new Store({
      engine: machine.disk('db'),
      clock: machine.clock(),
      defer: machine.defer(),
      random: world.random,
      storeId: name,
      log: silentLogger,
      send: (to, packets) => world.network.send(name, to, packets),
    })
    const record = (line: string) => log.get(name)!.push(line)
    const transport = store.open(new Toy(), new ToyObserver(), {
      splits: [],
      stores: names,
      watch: (replica) => {
        replicas.set(`${name} ${replica.id}`, replica)
        record(`${replica.id} opened at ${replica.range.applied.index}`)
        return {
          leaderChanged: () => {
            const { leads, established, leaderStore } = replica.group
            record(`${replica.id} ${leads ? `leads${established ? ', established' : ''}` : `follows ${leaderStore}`}`)
          },
          split: (child) => record(`${replica.id} split off ${child.id.startsWith('inbox-') ? 'a child' : child.id}`),
          merged: (right) => record(`${replica.id} took ${right.id.startsWith('inbox-') ? 'its child' : right.id}`),
          applied: (index) => record(`${replica.id} applied ${index}`),
          ...(holds ? { answers: (index: number, answer: HeldResponse) => held.push({ index, answer }) } : {}),
          closed: () => record(`${replica.id} closed`),
        }
      },
    })
    machine.attach((from, packets) => store.receive(from, packets as never))
    stores.set(name, store)
    transports.set(name, transport)
  }
  const leader = () =>
    names.find((name) =>
      stores
        .get(name)!
        .ranges()
        .some(({ leads }) => leads),
    )
  const propose = (key: string, word: string) => {
    const name = leader()!
    const { descriptor } = stores.get(name)!.ranges()[0]!
    const outcome: { error: Error | null; responses: unknown }[] = []
    const commands: ToyCommand[] = [{ type: 'append', key, word }]
    const run = { stream: '', acked: 0, previous: 0, first: 1, count: 1 }
    transports.get(name)!.propose(
      name,
      {
        range: descriptor.id,
        epochVersion: descriptor.epoch.version,
        run: run as never,
        commands,
        keys: [bytes(`k${key}`)],
        bytes: 64,
        early: false,
      },
      (error, responses) => outcome.push({ error, responses }),
    )
    return outcome
  }
  return { world, stores, log, replicas, held, leader, propose, names }
}

test('a watcher is notified of leader changes, applied entries, splits, merges and closing', async () => {
  const { world, stores, log, leader, propose, names, replicas } = setup()
  await world.runUntil(() => leader() !== undefined, 30_000)
  const name = leader()!
  const outcome = propose('a', 'x')
  await world.runUntil(() => outcome.length > 0)
  const own = log.get(name)!
  const at = replicas.get(`${name} inbox-1`)!.range.applied.index
  expect(own[0]).toBe('inbox-1 opened at 1')
  expect(own.indexOf('inbox-1 leads')).toBeLessThan(own.indexOf('inbox-1 leads, established'))
  expect(own.at(-1)).toBe(`inbox-1 applied ${at}`)
  for (const other of names.filter((each) => each !== name)) {
    expect(log.get(other)).toContain(`inbox-1 follows ${name}`)
    await world.runUntil(() => log.get(other)!.includes(`inbox-1 applied ${at}`))
  }

  await world.resolve(stores.get(name)!.split('inbox', bytes('km')))
  const child = [...replicas.keys()].find((each) => each.startsWith(`${name} `) && !each.endsWith(' inbox-1'))!
  expect(own.indexOf(`${child.slice(3)} opened at 1`)).toBeLessThan(own.indexOf('inbox-1 split off a child'))
  await world.runUntil(() => [...log.values()].some((lines) => lines.includes(`${child.slice(3)} leads, established`)))
  await world.resolve(stores.get(name)!.merge('inbox-1', child.slice(3)))
  expect(own.indexOf(`${child.slice(3)} closed`)).toBeLessThan(own.indexOf('inbox-1 took its child'))
  stores.get(name)!.abandon()
})

test('an abandoned store reports its replicas as closed, once', () => {
  const { stores, log } = setup()
  const store = stores.get('s1')!
  store.abandon()
  store.closeObservers()
  store.closeObservers()
  expect(log.get('s1')!.filter((line) => line.endsWith('closed'))).toEqual(['inbox-1 closed'])
})

test('a held response is sent when released, and becomes an error when abandoned', async () => {
  const { world, held, leader, propose, stores, replicas } = setup(true)
  await world.runUntil(() => leader() !== undefined, 30_000)
  const [first, second] = [propose('a', 'x'), propose('a', 'y')]
  await world.runUntil(() => held.length > 0)
  await world.run(5_000)
  expect([first.length, second.length]).toEqual([0, 0])
  const load = () => stores.get(leader()!)!.ranges()[0]!.commands
  expect(load()).toBe(2)
  for (const { answer } of held.splice(0)) answer.release()
  expect([first[0]!.error, second[0]!.error]).toEqual([null, null])
  expect(load()).toBe(0)
  const third = propose('a', 'z')
  await world.runUntil(() => held.length > 0)
  expect(held[0]!.index).toBe(replicas.get(`${leader()} inbox-1`)!.range.applied.index)
  const error = Object.assign(new Error('no more'), { code: 'UNAVAILABLE' })
  held[0]!.answer.reject(error as never)
  expect(third).toEqual([{ error, responses: [] }])
})

test('a leader can confirm its leadership with a quorum, but not while partitioned', async () => {
  const { world, leader, replicas, names } = setup()
  await world.runUntil(() => leader() !== undefined, 30_000)
  const name = leader()!
  const reported: [string, boolean][] = []
  for (const each of names) replicas.get(`${each} inbox-1`)!.confirm((leads) => reported.push([each, leads]))
  await world.runUntil(() => reported.length === 3)
  expect(reported.filter(([, leads]) => leads)).toEqual([[name, true]])
  world.network.partition(
    [name],
    names.filter((each) => each !== name),
  )
  const cut: boolean[] = []
  replicas.get(`${name} inbox-1`)!.confirm((leads) => cut.push(leads))
  await world.runUntil(() => cut.length > 0, 30_000)
  expect(cut).toEqual([false])
})
