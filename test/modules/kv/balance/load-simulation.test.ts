import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { balance, balancingProgress, type Proposal, RULES, type Rules } from '../../../../src/kv/balance/index.ts'
import { LoadMeter } from '../../../../src/kv/controller/load-meter.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { Cluster, type ModelRange, votersOf } from './model.ts'

const SESSIONS = 600
/** The writes per second that saturate a follower. A leader does twice the work. */
const CAPACITY = 10_000
const SATURATING = 200_000
/** The split, the four steps of a move, and a leadership transfer. */
const STEPS_PER_SPLIT = 6

describe.each([
  { nodes: 3, rangesMin: 1, rangesMax: 1, seconds: 0 },
  { nodes: 6, rangesMin: 2, rangesMax: 2, seconds: 20 },
  { nodes: 12, rangesMin: 4, rangesMax: 5, seconds: 60 },
  { nodes: 32, rangesMin: 8, rangesMax: 16, seconds: 150 },
])('$nodes saturated nodes', ({ nodes, rangesMin, rangesMax, seconds }) => {
  for (const seed of seeds(4, 2)) {
    test(`get few ranges and come to rest, seed=${seed}`, () => {
      const world = new LoadedWorld(seed, SATURATING, () => 1)
      world.grow(nodes, seed % 2 === 0 ? 3 : 1)
      world.run(seconds, 1)
      expect(world.largestShare(votersOf)).toBeLessThanOrEqual((1.6 * 3) / nodes)
      // Measurement noise may still split a range that is close to the limit, but it moves nothing back and forth.
      world.run(1_200, 10)
      const late = world.run(1_200, 10)
      const splits = late.filter(({ action }) => action.type === 'split')
      expect(late.length).toBeLessThanOrEqual(nodes <= 6 ? 0 : splits.length * STEPS_PER_SPLIT)
      expect(world.ranges.length).toBeGreaterThanOrEqual(rangesMin)
      expect(world.ranges.length).toBeLessThanOrEqual(rangesMax)
      expect(world.copysets.size).toBe(Math.ceil(nodes / 3))
      for (const range of world.ranges) expect(world.zonesOf(range)).toBe(seed % 2 === 0 ? 3 : 1)

      // Neither less load nor a pause undoes a split.
      world.total = 2_000
      expect(world.run(1_200, 60)).toEqual([])
      const count = world.ranges.length
      world.total = 0
      world.run(120, 10)
      expect(world.ranges).toHaveLength(count)

      const cooling = world.run(3 * 3_600, 60)
      expect(cooling.filter(({ action }) => action.type === 'split')).toEqual([])
      expect(world.ranges).toHaveLength(1)
      expect([...world.copysets]).toEqual(['n1,n2,n3'])
      expect(world.finished).toBe(true)
    })
  }
})

describe('balancing terminates under any steady load', () => {
  for (const seed of seeds(20, 5)) {
    test(`seed=${seed}`, () => {
      const world = new LoadedWorld(seed, 0, (random) => random.float() ** 20, 0)
      const zones = 1 + world.random.below(3)
      for (let nodes = 3; nodes <= 12; nodes += 1 + world.random.below(5)) {
        world.grow(nodes, zones)
        world.total = [0, 300, 700, 1_100, 4_000, 4_600, 15_000, SATURATING][world.random.below(8)]!
        world.run(3 * 3_600, 120)
        expect(world.run(1_800, 600)).toEqual([])
        expect(world.finished).toBe(true)
      }
    })
  }
})

test('a service is neither split nor moved while its nodes have CPU to spare', () => {
  const world = new LoadedWorld(1, 3_000, () => 1)
  world.grow(12)
  expect(world.run(600, 10)).toEqual([])
})

test('splitting stops as soon as no node is short of CPU', () => {
  const world = new LoadedWorld(1, 5_000, () => 1)
  world.grow(32)
  world.run(600, 1)
  expect(world.ranges).toHaveLength(2)
})

test('a seventh node takes over some writes', () => {
  const world = new LoadedWorld(1, SATURATING, () => 1)
  world.grow(6)
  world.run(60)
  world.grow(7)
  world.run(120)
  expect(world.ranges.length).toBeLessThanOrEqual(4)
  expect(world.ranges.some((range) => votersOf(range).includes('n7'))).toBe(true)
  expect(world.run(600, 10)).toEqual([])
})

test('busy ranges that balance does not need are merged', () => {
  const world = new LoadedWorld(1, SATURATING, () => 1)
  world.grow(6)
  world.rules = { ...RULES, services: { inbox: { splitLoad: SATURATING / 20 } } }
  world.run(1_200, 10)
  expect(world.ranges.length).toBeGreaterThan(20)
  world.rules = RULES
  world.run(3 * 3_600, 30)
  expect(world.ranges.length).toBeLessThanOrEqual(6)
  expect(world.largestShare(votersOf)).toBeLessThanOrEqual(0.7)
  expect(world.run(1_200, 10)).toEqual([])
})

/** One `inbox` service whose sessions have fixed shares of the load. Its reports have random measurement errors. */
class LoadedWorld {
  readonly cluster = new Cluster()
  readonly random: Random
  /** The service's writes per second. */
  total: number
  rules: Rules = RULES
  readonly #shares: number[]
  readonly #noise: number
  readonly #meter = new LoadMeter()

  constructor(seed: number, total: number, weight: (random: Random) => number, noise = 0.05) {
    this.random = seededRandom(seed)
    this.total = total
    this.#noise = noise
    const weights = Array.from({ length: SESSIONS }, () => weight(this.random))
    const sum = weights.reduce((a, b) => a + b)
    this.#shares = weights.map((each) => each / sum)
    this.cluster.addRange('r', 'inbox', ['n1', 'n2', 'n3'])
    this.cluster.addRange('meta', 'cluster', ['n1', 'n2', 'n3'])
  }

  get finished(): boolean {
    return balancingProgress(this.cluster.clusterState(), this.cluster.nowMs, this.rules).finished
  }

  get ranges(): ModelRange[] {
    return [...this.cluster.ranges.values()].filter(({ descriptor }) => descriptor.service === 'inbox')
  }

  get copysets(): Set<string> {
    return new Set(this.ranges.map((range) => votersOf(range).sort().join()))
  }

  zonesOf(range: ModelRange): number {
    return new Set(votersOf(range).map((id) => this.cluster.stores.get(id)!.zone)).size
  }

  grow(nodes: number, zones = 1): void {
    for (let i = this.cluster.stores.size + 1; i <= nodes; i++)
      this.cluster.addStore(`n${i}`, { zone: `z${i % zones}`, roles: ['cluster', 'inbox'] })
  }

  /** Plans and executes a round every `stepSeconds`, and returns all proposals. */
  run(seconds: number, stepSeconds = 2): Proposal[] {
    const all: Proposal[] = []
    for (let passed = 0; passed < seconds; passed += stepSeconds) {
      for (const range of this.ranges) this.#report(range)
      this.#reportPressure()
      const plan = balance(this.cluster.clusterState(), this.cluster.nowMs, this.rules)
      for (const proposal of plan) this.cluster.apply(proposal)
      all.push(...plan)
      this.cluster.pass(stepSeconds * 1_000)
    }
    return all
  }

  /** Returns the largest share of the writes on one store, given the stores that each range counts for. */
  largestShare(storesOf: (range: ModelRange) => string[]): number {
    const { ranges } = this
    const shareOf = (id: string) =>
      ranges.filter((range) => storesOf(range).includes(id)).reduce((sum, range) => sum + this.#shareOf(range), 0)
    return Math.max(...[...this.cluster.stores.keys()].map(shareOf))
  }

  #shareOf(range: ModelRange): number {
    return this.#shares.slice(...sessionsOf(range)).reduce((a, b) => a + b, 0)
  }

  #reportPressure(): void {
    const work = new Map<string, number>()
    for (const range of this.ranges) {
      for (const id of [...votersOf(range), range.leaderStore!]) work.set(id, (work.get(id) ?? 0) + range.writeLoad)
    }
    for (const [id, store] of this.cluster.stores)
      store.cpuPercent = Math.min(100, (100 * (work.get(id) ?? 0)) / CAPACITY)
  }

  #report(range: ModelRange): void {
    const error = () => 1 + this.#noise * (2 * this.random.float() - 1)
    const share = this.#shareOf(range)
    range.writeLoad = this.total * share * error()
    range.peakWriteLoad = this.#meter.observe(range, this.cluster.nowMs, this.rules.mergeCoolDownMs).peakWriteLoad
    const [start, end] = sessionsOf(range)
    let median = start
    for (let left = (share / 2) * error() * error(); median < end - 1 && left > this.#shares[median]!; median++) {
      left -= this.#shares[median]!
    }
    range.splitHint = median === start ? null : Uint8Array.of(median >> 8, median & 0xff)
  }
}

function sessionsOf({ descriptor: { start, end } }: ModelRange): [start: number, end: number] {
  const index = (key: Uint8Array) => (key[0]! << 8) | key[1]!
  return [start === undefined ? 0 : index(start), end === undefined ? SESSIONS : index(end)]
}
