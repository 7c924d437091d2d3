import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../src/base/clock.ts'
import { balance, balancingProgress, type Proposal, RULES } from '../../../src/kv/balance/index.ts'
import { seeds } from '../../sim/seeds.ts'
import { Cluster, type ModelRange, votersOf } from './model.ts'

const SESSIONS = 600

describe('a busy service follows the number of nodes', () => {
  for (const seed of seeds(10)) {
    test(`from three nodes to six and back to idle, seed=${seed}`, { timeout: 30_000 }, () => {
      const world = new LoadedWorld(seed, 4_000, () => 1)
      world.grow(3)
      expect(world.run(60, 10)).toEqual([])
      world.grow(6)
      world.run(75)
      expect(world.largestShare((range) => [range.leaderStore!])).toBeLessThanOrEqual(0.3)
      expect(world.largestShare(votersOf)).toBeLessThanOrEqual(0.65)
      // Measurement noise may still split a range that is close to the limit, but it moves nothing back and forth.
      world.run(1_200, 10)
      expect(world.run(1_200, 10).length).toBeLessThan(10)

      world.total = 0
      const cooling = world.run(3 * 3_600, 60)
      expect(cooling.filter(({ action }) => action.type === 'split')).toEqual([])
      expect(world.cluster.ranges.size).toBe(1)
      expect(world.finished).toBe(true)
    })
  }
})

describe('balancing terminates under any steady load', () => {
  for (const seed of seeds(20)) {
    test(`seed=${seed}`, { timeout: 30_000 }, () => {
      const world = new LoadedWorld(seed, 0, (random) => random.float() ** 20, 0)
      const zones = 1 + world.random.below(3)
      for (let nodes = 3; nodes <= 12; nodes += 1 + world.random.below(5)) {
        world.grow(nodes, zones)
        world.total = [0, 300, 700, 1_100, 4_000, 15_000][world.random.below(6)]!
        world.run(3 * 3_600, 120)
        expect(world.run(1_800, 600)).toEqual([])
        expect(world.finished).toBe(true)
      }
    })
  }
})

test('a lightly loaded service is neither split nor moved', () => {
  const world = new LoadedWorld(1, 900, () => 1)
  world.grow(6)
  expect(world.run(600, 10)).toEqual([])
})

/** One `inbox` service whose sessions have fixed shares of the load. Its reports have random measurement errors. */
class LoadedWorld {
  readonly cluster = new Cluster()
  readonly random: Random
  /** The service's writes per second. */
  total: number
  readonly #shares: number[]
  readonly #noise: number

  constructor(seed: number, total: number, weight: (random: Random) => number, noise = 0.05) {
    this.random = seededRandom(seed)
    this.total = total
    this.#noise = noise
    const weights = Array.from({ length: SESSIONS }, () => weight(this.random))
    const sum = weights.reduce((a, b) => a + b)
    this.#shares = weights.map((each) => each / sum)
    this.cluster.addRange('r', 'inbox', ['n1', 'n2', 'n3'])
  }

  get finished(): boolean {
    return balancingProgress(this.cluster.clusterState(), this.cluster.nowMs, RULES).finished
  }

  grow(nodes: number, zones = 1): void {
    for (let i = this.cluster.stores.size + 1; i <= nodes; i++)
      this.cluster.addStore(`n${i}`, { zone: `z${i % zones}` })
  }

  /** Plans and executes a round every `stepSeconds`, and returns all proposals. */
  run(seconds: number, stepSeconds = 2): Proposal[] {
    const all: Proposal[] = []
    for (let passed = 0; passed < seconds; passed += stepSeconds) {
      for (const range of this.cluster.ranges.values()) this.#report(range)
      const plan = balance(this.cluster.clusterState(), this.cluster.nowMs, RULES)
      for (const proposal of plan) this.cluster.apply(proposal)
      all.push(...plan)
      this.cluster.pass(stepSeconds * 1_000)
    }
    return all
  }

  /** Returns the largest share of the writes on one store, given the stores that each range counts for. */
  largestShare(storesOf: (range: ModelRange) => string[]): number {
    const ranges = [...this.cluster.ranges.values()]
    const shareOf = (id: string) =>
      ranges.filter((range) => storesOf(range).includes(id)).reduce((sum, range) => sum + this.#shareOf(range), 0)
    return Math.max(...[...this.cluster.stores.keys()].map(shareOf))
  }

  #shareOf(range: ModelRange): number {
    return this.#shares.slice(...sessionsOf(range)).reduce((a, b) => a + b, 0)
  }

  #report(range: ModelRange): void {
    const error = () => 1 + this.#noise * (2 * this.random.float() - 1)
    const share = this.#shareOf(range)
    range.writeLoad = this.total * share * error()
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
