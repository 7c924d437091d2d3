import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { NOT_FORMED } from '../../../src/cluster/feature-gates.ts'
import type { RangeClient } from '../../../src/kv/client/client.ts'
import { decodeFirstVoters } from '../../../src/kv/controller/key-space-record.ts'
import type { MetaCommand } from '../../../src/kv/meta/index.ts'
import { RangeNode } from '../../../src/runtime/range-node.ts'
import { bytes, Toy, type ToyCommand, ToyObserver, type ToyQuery, type ToyResponse } from '../../modules/kv/toy.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { settledCluster } from './settled-cluster.ts'
import { balancerAdminOf, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const NAME = 'delayed'
const SEEDS = Number(process.env.KEY_SPACE_SEEDS ?? (RUNS_LONG_TESTS ? 4 : 2))
const clients = new WeakMap<RangeNode, RangeClient<ToyCommand, ToyResponse, ToyQuery, string | null>>()

// The key space runs a toy coprocessor here, which reveals lost and duplicated writes.
beforeAll(() => {
  const { serve } = RangeNode.prototype
  vi.spyOn(RangeNode.prototype, 'serve').mockImplementation(function (this: RangeNode, coprocessor, ...rest) {
    if (coprocessor.service !== NAME) return serve.call(this, coprocessor, ...rest)
    const client = serve.call(this, Object.assign(new Toy(), { service: NAME }) as never, new ToyObserver())
    clients.set(this, client as never)
    return client
  })
})
afterAll(() => void vi.restoreAllMocks())

const spaceOf = ({ node }: Machine) => node!.ranges.keySpace(NAME)
const led = ({ up }: BrokerWorld) => up.flatMap(({ node }) => node!.ranges.led(NAME))
const replicas = ({ up }: BrokerWorld) =>
  up.flatMap(({ node }) => node!.ranges.store.ranges().filter(({ descriptor }) => descriptor.service === NAME))
const isHealthy = ({ up }: BrokerWorld) => up.every(({ node }) => node!.dataPlane.health().reasons.length === 0)

async function append(machine: Machine, key: string, word: string): Promise<void> {
  const client = clients.get(machine.node!.ranges)!
  await spaceOf(machine).ensure()
  await client.mutate(bytes(`k${key}`), { type: 'append', key, word })
}

async function wordsOf(it: BrokerWorld, machine: Machine, key: string): Promise<string[]> {
  const text = await it.world.resolve(clients.get(machine.node!.ranges)!.query(bytes(`k${key}`), { key }))
  return text?.split(' ').sort() ?? []
}

test('nothing exists before the first use, which all nodes can make at the same time', async () => {
  const it = await settledCluster(1, 5)
  const first = it.machines[0]!
  const ruleNames = () =>
    balancerAdminOf(first.node!)
      .rules()
      .map(({ name }) => name)
  expect(await it.world.resolve(spaceOf(first).confirm())).toBe(false)
  expect(replicas(it)).toEqual([])
  expect(ruleNames().filter((name) => name.includes(NAME))).toEqual([])

  const startMs = it.world.elapsedMs
  await it.world.resolve(Promise.all(it.machines.map((machine) => append(machine, 'a', machine.name))))
  expect(it.world.elapsedMs - startMs).toBeLessThan(500)
  expect(replicas(it).map(({ descriptor }) => [descriptor.id, votersOf(descriptor).length])).toEqual(
    Array(3).fill(['delayed-1', 3]),
  )
  const names = it.machines.map(({ name }) => name)
  expect(await wordsOf(it, first, 'a')).toEqual(names)
  expect(ruleNames()).toContain('services.delayed.voters')
  for (let i = 0; i < 40; i++) {
    expect(isHealthy(it)).toBe(true)
    await it.world.run(100)
  }

  // It follows the rules of inbox unless it has its own, and splits and merges like any service.
  await setRule(it, 'services.inbox.voters', '5')
  await setRule(it, 'services.delayed.preSplit', Buffer.from('km').toString('hex'))
  await until(it, () => led(it).length === 2 && led(it).every((range) => votersOf(range).length === 5))
  await it.world.resolve(append(first, 'z', 'right'))
  await setRule(it, 'services.delayed.preSplit', '')
  await setRule(it, 'services.delayed.voters', '3')
  await setRule(it, 'mergeCoolDownMs', '1000')
  await until(it, () => led(it).length === 1 && replicas(it).length === 3)
  for (const machine of it.machines) it.crash(machine, { powerLoss: true })
  for (const machine of it.machines) it.start(machine)
  await until(it, () => isHealthy(it) && led(it).length === 1)
  expect(replicas(it)).toHaveLength(3)
  expect([await wordsOf(it, first, 'a'), await wordsOf(it, first, 'z')]).toEqual([names, ['right']])
})

test('a node that is down at the first use is still one of the voters', async () => {
  const it = await settledCluster(2, 3)
  const [first, , down] = it.machines as [Machine, Machine, Machine]
  it.kill(down)
  await it.world.run(20_000)
  await it.world.resolve(append(first, 'a', 'one'))
  expect(led(it).map(votersOf)).toEqual([['n1', 'n2', 'n3']])
  it.start(down)
  await until(it, () => replicas(it).length === 3 && isHealthy(it))
  it.kill(first)
  expect(await wordsOf(it, down, 'a')).toEqual(['one'])
})

test('the first use fails until the cluster has formed', async () => {
  const it = new BrokerWorld({ seed: 3, nodes: 1 })
  const only = it.machines[0]!
  it.start(only)
  await it.untilListening(only)
  const { state } = only.node!.ranges.meta
  const closed = vi.spyOn(Object.getPrototypeOf(state) as typeof state, 'isFormed', 'get').mockReturnValue(false)
  const refusal = await it.world.resolve(
    spaceOf(only)
      .ensure()
      .catch((error: Error) => error.message),
  )
  closed.mockRestore()
  expect(refusal).toContain(NOT_FORMED)
  expect(replicas(it)).toEqual([])
  await it.world.resolve(append(only, 'a', 'one'))
  expect(led(it).map(votersOf)).toEqual([['n1']])
})

test.each(Array.from({ length: SEEDS }, (_, i) => i + 1))(
  'one first range comes to exist although nodes fail during its creation (seed %i)',
  async (seed) => {
    const it = await settledCluster(seed, seed % 2 === 0 ? 3 : 5)
    const { random } = it.world
    const anyOf = (machines: Machine[]) => machines[random.below(machines.length)]!
    const acknowledged: string[] = []
    const voterSets = new Set<string>()
    let sent = 0
    for (let round = 0; round < 12; round++) {
      for (const machine of it.up.filter(() => random.below(2) === 0)) {
        const word = `w${++sent}`
        append(machine, 'a', word).then(
          () => acknowledged.push(word),
          () => {},
        )
      }
      // The first faults fall between the steps of the creation, which takes a few round trips.
      await it.world.run(random.below(round < 4 ? 12 : 1_500))
      for (const { descriptor } of replicas(it)) {
        if (descriptor.epoch.confVersion === 1) voterSets.add(`${descriptor.id} ${votersOf(descriptor)}`)
      }
      const [fault, machine] = [random.below(5), anyOf(it.machines)]
      if (fault === 0) it.isolate(machine)
      else if (fault === 1) it.heal()
      else if (fault === 2) for (const each of it.machines) it.start(each)
      else it.crash(machine, { powerLoss: fault === 3 })
      await it.world.run(0)
    }
    it.heal()
    for (const machine of it.machines) it.start(machine)
    await until(it, () => isHealthy(it))
    await it.world.resolve(append(anyOf(it.machines), 'a', 'last'))
    await until(it, () => replicas(it).length === 3 && led(it).length === 1 && isHealthy(it))
    expect(voterSets.size).toBeLessThanOrEqual(1)
    expect(votersOf(led(it)[0]!)).toHaveLength(3)
    const words = await wordsOf(it, anyOf(it.machines), 'a')
    expect(words).toEqual(expect.arrayContaining([...acknowledged, 'last']))
    expect(new Set(words).size).toBe(words.length)
  },
)

test('a first voter that was replaced before it ever created its replica does not bring one back', async () => {
  const it = await settledCluster(4, 4)
  await setRule(it, 'replaceDeadAfterMs', '2000')
  const creator = it.machines[0]!
  const proposed = vi.spyOn(creator.node!.ranges.metaRanges, 'mutate')
  const written = append(creator, 'a', 'one')
  await it.world.runUntil(() => proposed.mock.calls.length > 0)
  const { changes } = proposed.mock.calls[0]![1] as MetaCommand & { type: 'set' }
  const voters = decodeFirstVoters(changes[0]!.value!).map(({ store }) => store)
  const late = it.machines.find((machine) => machine !== creator && voters.includes(machine.hostId))!
  it.kill(late)
  await it.world.resolve(written)
  await until(it, () => led(it).some(({ replicas }) => replicas.every(({ store }) => store !== late.hostId)))
  it.start(late)
  await it.world.run(15_000)
  await until(it, () => replicas(it).length === 3 && led(it).length === 1 && isHealthy(it))
  expect(await wordsOf(it, late, 'a')).toEqual(['one'])
})
