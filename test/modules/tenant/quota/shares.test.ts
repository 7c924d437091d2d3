import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { QuotaAllocator, TICK_MS } from '../../../../src/tenant/quota/allocator.ts'
import { fairShare } from '../../../../src/tenant/quota/shares.ts'
import { defaultSettings } from '../../../../src/tenant/settings.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { tenant } from '../../plugin/helpers.ts'

describe('the share of a node', () => {
  test.each([
    ['a single node gets everything', [0], [100]],
    ['no demand is split evenly', [0, 0], [50, 50]],
    ['one busy node gets everything but the reserve', [1000, 0], [98.5, 1.5]],
    ['equal demand is split evenly', [1000, 1000, 1000, 1000], [25, 25, 25, 25]],
    ['a low demand is met, and the rest is split', [10, 1000, 1000], [10, 45, 45]],
    ['the surplus is split evenly on top', [30, 50], [40, 60]],
  ])('%s', (_what, wanted, shares) => {
    const given = wanted.map((_, own) => fairShare(100, wanted, own))
    expect(given.map((share) => Math.round(share * 10) / 10)).toEqual(shares)
  })
})

const QUOTA = 1_000
const ACME = tenant('acme')
const SETTINGS = { ...defaultSettings(), connectsPerSecondMax: QUOTA, inboundBytesPerSecondMax: QUOTA }

/** Simulated nodes that take quota for their clients, and exchange reports over a network with loss and delay. */
class Cluster {
  nowMs = 1_000
  readonly #random: Random
  readonly #lossPercent: number
  readonly #nodes: { name: string; allocator: QuotaAllocator; demand: number; owed: number; up: boolean }[]
  readonly #wires: { atMs: number; deliver: () => void }[] = []

  constructor(random: Random, nodes: number, lossPercent: number) {
    this.#random = random
    this.#lossPercent = lossPercent
    const names = Array.from({ length: nodes }, (_, i) => `n${i}`)
    this.#nodes = names.map((name) => {
      const allocator = new QuotaAllocator({
        limitsOf: () => SETTINGS,
        allows: null,
        exceeded: () => {},
        reportNow: () => {},
        tickSoon: () => {},
        nowMs: () => this.nowMs,
      })
      allocator.setOthers(names.filter((other) => other !== name))
      return { name, allocator, demand: 0, owed: 0, up: true }
    })
  }

  /** Spreads the demand unevenly, so that a few nodes get most of it. */
  spread(demand: number): void {
    const weights = this.#nodes.map(({ up }) => (up ? this.#random.below(1_000) ** 3 + 1 : 0))
    const sum = weights.reduce((a, b) => a + b)
    for (const [i, node] of this.#nodes.entries()) node.demand = (demand * weights[i]!) / sum
  }

  kill(): void {
    this.#nodes[0]!.up = false
  }

  /** Tells the other nodes that a node is dead. */
  bury(): void {
    const living = this.#nodes.filter(({ up }) => up).map(({ name }) => name)
    for (const { name, allocator } of this.#nodes) allocator.setOthers(living.filter((other) => other !== name))
  }

  /** Runs the cluster, and returns how much all nodes admitted together. */
  run(ms: number): number {
    const before = this.#used()
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs += 10) {
      for (const wire of this.#wires.filter(({ atMs }) => atMs === this.nowMs)) wire.deliver()
      for (const [i, node] of this.#nodes.entries()) {
        if (!node.up) continue
        node.owed += node.demand / 100
        const rate = node.allocator.of(ACME).rates.connectsPerSecond
        for (; node.owed >= 1; node.owed--) rate.take(1)
        // The nodes' ticks are staggered.
        if ((this.nowMs / 10 + i) % (TICK_MS / 10) === 0 && node.allocator.tick(this.nowMs)) this.#broadcast(node)
      }
    }
    return this.#used() - before
  }

  #broadcast({ name, allocator }: { name: string; allocator: QuotaAllocator }): void {
    const report = Object.fromEntries(allocator.takeChanges())
    for (const other of this.#nodes) {
      if (other.name === name || this.#random.below(100) < this.#lossPercent) continue
      const atMs = this.nowMs + 10 * (1 + this.#random.below(5))
      this.#wires.push({
        atMs,
        deliver: () =>
          other.allocator.reports.receive(name, { series: name, sequence: 0, complete: true, report }, atMs),
      })
    }
  }

  #used(): number {
    return this.#nodes.reduce((sum, { allocator }) => sum + allocator.of(ACME).rates.connectsPerSecond.used, 0)
  }
}

describe.each([1, 2, 3, 5, 7])('%i nodes', (nodes) => {
  test.each(seeds(8))('use the whole quota and no more, seed=%i', (seed) => {
    const random = seededRandom(seed * 100 + nodes)
    const cluster = new Cluster(random, nodes, 5)
    const expectQuota = (demand: number, what: string) => {
      for (let second = 0; second < 3; second++) {
        const used = cluster.run(1_000)
        expect(used, `${what}: too much`).toBeLessThanOrEqual(QUOTA * 1.1)
        expect(used, `${what}: too little`).toBeGreaterThanOrEqual(Math.min(QUOTA, demand) * 0.9)
      }
    }
    for (let change = 0; change < 6; change++) {
      const demand = [QUOTA * 0.5, QUOTA * 1.2, QUOTA * 5, QUOTA * 20][random.below(4)]!
      cluster.spread(demand)
      cluster.run(1_000)
      expectQuota(demand, `demand ${demand}`)
    }
    if (nodes === 1) return
    cluster.kill()
    cluster.run(5_000)
    cluster.bury()
    cluster.spread(QUOTA * 5)
    cluster.run(1_000)
    expectQuota(QUOTA * 5, 'one died')
  })
})
