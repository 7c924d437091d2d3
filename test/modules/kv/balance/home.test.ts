import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import {
  balance,
  balancingProgress,
  firstVoters,
  notLeading,
  type Proposal,
  type Rules,
  type RuleText,
  type StoreView,
  splitTolerance,
} from '../../../../src/kv/balance/index.ts'
import { rulesFromTexts } from '../../../../src/kv/controller/rules.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { Cluster, type ModelRange, spreadByCount, votersOf } from './model.ts'

const SERVICES = ['cluster', 'dist', 'inbox', 'retain', 'delayed', 'stream'] as const
const GIB = 2 ** 30
const ZONES = ['', 'ab', 'abc', 'abcde', 'ab-']

describe.each(ZONES)('with the zones "%s", all ranges get the same voters', (zones) => {
  test('while a cluster grows to 32 nodes', () => {
    const world = new QuietWorld(1, zones)
    for (let nodes = 2; nodes <= 32; nodes++) {
      world.addNodes(1).settle()
      world.expectTogether(nodes < 3 ? 1 : 3)
    }
    expect(new Set(world.ranges.map(({ leaderStore }) => leaderStore)).size).toBe(3)
  })

  test.each([4, 5, 32])('when %i nodes form a cluster, and after `voters 5`', (nodes) => {
    const world = new QuietWorld(nodes, zones)
    world.expectTogether(3)
    world.set(['voters', '5']).settle()
    world.expectTogether(nodes < 5 ? 3 : 5)
    world.set().settle()
    world.expectTogether(3)
  })

  test.each([4, 5, 9, 32])('after an upgrade of %i nodes', (nodes) => {
    const world = new QuietWorld(nodes, zones)
    // Releases up to 0.4.0 spread every range, and gave the meta range five voters.
    world.set(['services.cluster.voters', '5'])
    world.rules = spreadByCount(world.rules)
    world.settle()
    expect(world.votersOf('cluster')).toHaveLength(nodes < 5 ? 3 : 5)
    world.set()
    expect(world.tolerance.cause).toBe('moving')
    world.settle()
    world.expectTogether(3)
  })
})

describe('nodes that lead no range', () => {
  const reportOf = ({ cluster, rules }: QuietWorld) =>
    notLeading(cluster.clusterState(), cluster.nowMs, rules, (id) => id)
  const causesOf = (world: QuietWorld) => reportOf(world).map(({ nodes, cause }) => `${nodes.join()} ${cause}`)

  test('are explained while a cluster grows, and when a spare replaces a dead node', () => {
    const world = new QuietWorld(2)
    expect(causesOf(world)).toEqual(['n2 learner'])
    expect(causesOf(world.addNodes(1))).toEqual(['n2,n3 planned'])
    world.settle()
    expect(causesOf(world)).toEqual([])
    expect(causesOf(world.addNodes(2))).toEqual(['n4,n5 spare'])
    expect(causesOf(world.change('n5', { freeBytes: 0 }))).toEqual(['n4 spare', 'n5 unfit'])
    world.change('n2', { alive: false, deadForMs: 3_600_000 }).cluster.pass(30_000)
    expect(causesOf(world)).toEqual(['n4 planned', 'n5 unfit'])
    world.set(['enabled.leader-spread', 'false']).settle()
    expect(causesOf(world)).toEqual(['n4 follower', 'n5 unfit'])
  })

  test('get data at the size that the report names', () => {
    const world = new QuietWorld(5)
    expect(reportOf(world)[0]!.message).toBe(
      'n4 and n5 lead no range. The data stays on n1, n2 and n3 until it needs more nodes. A spare node gets data ' +
        'when a service such as inbox holds more than 8 GiB, when it has 1000 writes a second (spreadLoad) and a ' +
        'voter is 70 % busy, or when a voter has been dead for 15 minutes (replaceDeadAfterMs)',
    )
    world.set(['enabled.size-split', 'false'])
    const inbox = world.ranges.filter(({ descriptor }) => descriptor.service === 'inbox')
    for (const range of inbox) range.sizeBytes = (8 * GIB) / inbox.length
    expect(world.settle()).toEqual([])
    inbox[0]!.sizeBytes++
    expect(causesOf(world).join()).toContain('planned')
  })

  test.each<[RuleText, string]>([
    [['spreadLoad', '50'], 'when it has 50 writes a second (spreadLoad), or'],
    [['services.inbox.splitLoad', '70'], 'more than 70 requests a second (splitLoad)'],
    [['enabled.range-spread', 'false'], 'range-spread is off. A spare node gets data when a voter has been dead'],
  ])('are explained with the rule %j', (rule, text) => {
    expect(reportOf(new QuietWorld(4).set(rule))[0]!.message).toContain(text)
  })
})

test.each(seeds(50, 5))('leaders with different views agree on each replacement, seed=%i', (seed) => {
  const random = seededRandom(seed)
  const world = new QuietWorld(7 + random.below(6), ZONES[seed % ZONES.length])
  for (const fault of [{ alive: false, deadForMs: 3_600_000 }, { decommissioning: true }, { freeBytes: GIB }]) {
    const victim = world.votersOf('cluster')[random.below(3)]!
    world.change(victim, fault)
    for (let round = random.below(6); round > 0; round--) world.planAlone(random)
    world.settle()
    world.expectTogether(3)
    if (fault.freeBytes === undefined) expect(world.votersOf('cluster')).not.toContain(victim)
  }
})

test.each([{ alive: false, deadForMs: 3_600_000 }, { decommissioning: true }, { freeBytes: GIB }])(
  'a home node with %o is replaced with one copy of each range, and not by a slow node',
  (fault) => {
    const world = new QuietWorld(7).change('n4', { slow: true })
    expect(new Set(promoted(world.change('n2', fault).settle()))).toEqual(new Set(['n5']))
    world.expectTogether(3)
    expect(promoted(world.change('n2', { alive: true, freeBytes: 100 * GIB }).settle())).toEqual([])
  },
)

test.each([{ alive: false }, { slow: true }, { draining: true }])('a home node with %o keeps its votes', (state) => {
  expect(promoted(new QuietWorld(5).change('n2', state).settle())).toEqual([])
})

test('nothing moves if all disks are nearly full', () => {
  const world = new QuietWorld(5)
  for (const id of world.cluster.stores.keys()) world.change(id, { freeBytes: id < 'n4' ? GIB : 3 * GIB })
  expect(world.settle()).toEqual([])
})

test('a new key space starts on the home copyset', () => {
  const { cluster, rules } = new QuietWorld(6)
  cluster.ranges.delete('delayed')
  expect(firstVoters(cluster.clusterState(), rules, 'delayed').sort()).toEqual(['n1', 'n2', 'n3'])
})

test('a range that was moved by hand returns unless range-spread is off, and all follow the meta range', () => {
  const world = new QuietWorld(6).set(['enabled.range-spread', 'false'])
  world.cluster.addRange('retain', 'retain', ['n4', 'n5', 'n6'])
  expect(promoted(world.settle())).toEqual([])
  expect(world.tolerance).toEqual({ tolerates: 'not-every-split', cause: 'disabled', apart: ['retain'] })
  world.set().settle()
  world.expectTogether(3)
  world.cluster.addRange('cluster', 'cluster', ['n1', 'n2', 'n6'], ['n3', 'n4', 'n5'])
  world.settle()
  expect(world.copysets()).toEqual(['n1,n2,n6'])
})

test.each([
  { cause: 'size', field: 'sizeBytes', limit: 8 * GIB, freeBytes: 100 * GIB },
  { cause: 'size', field: 'sizeBytes', limit: 2 * GIB, freeBytes: 8 * GIB },
  { cause: 'load', field: 'writeLoad', limit: 1_000, freeBytes: 100 * GIB },
  { cause: 'load', field: 'queryLoad', limit: 20_000, freeBytes: 100 * GIB },
] as const)(
  'a service leaves above a $field of $limit, and returns below half',
  ({ cause, field, limit, freeBytes }) => {
    for (const zones of ['', 'abc']) {
      const world = new QuietWorld(6, zones)
      world.diskBytes = freeBytes
      const inbox = world.ranges.filter(({ descriptor }) => descriptor.service === 'inbox')
      const movesAt = (ratio: number) => {
        for (const range of inbox) range[field] = (ratio * limit) / inbox.length
        return promoted(world.settle())
      }
      expect(movesAt(0.9)).toEqual([])
      movesAt(1.1)
      expect(inbox.flatMap(votersOf).sort().join()).toBe('n1,n1,n2,n2,n3,n3,n4,n4,n5,n5,n6,n6')
      expect(world.tolerance).toMatchObject({ tolerates: zones === '' ? 'not-every-split' : 'zone-splits', cause })
      expect(world.copysets('cluster', 'dist', 'retain', 'stream')).toEqual(['n1,n2,n3'])
      for (const ratio of [0.6, 1.1, 0.6]) expect(movesAt(ratio)).toEqual([])
      movesAt(0.4)
      world.expectTogether(3)
    }
  },
)

test('a pre-split service is spread before any load, and returns when its keys are removed', () => {
  const world = new QuietWorld(6).set(['services.inbox.preSplit', '40,80,c0'])
  expect(new Set(promoted(world.settle()))).toEqual(new Set(['n4', 'n5', 'n6']))
  expect(world.tolerance.cause).toBe('load')
  expect(world.copysets('cluster', 'dist', 'retain', 'delayed', 'stream')).toEqual(['n1,n2,n3'])
  world.set().settle()
  world.expectTogether(3)
})

test('a pause in the load moves nothing, and the last busy range returns', () => {
  const world = new QuietWorld(6)
  const [retain, delayed] = [world.cluster.ranges.get('retain')!, world.cluster.ranges.get('delayed')!]
  for (const range of [retain, delayed]) range.writeLoad = range.peakWriteLoad = 5_000
  world.settle()
  expect(world.copysets()).toEqual(['n1,n2,n3', 'n4,n5,n6'])
  const atHome = votersOf(retain).includes('n1') ? retain : delayed
  atHome.writeLoad = 0
  expect(promoted(world.settle())).toEqual([])
  atHome.peakWriteLoad = 0
  world.settle()
  world.expectTogether(3)
})

test('the home copyset moves to nodes that have all storage roles, and a zone', () => {
  const world = new QuietWorld(5).change('n1', { roles: ['cluster', 'dist'] })
  world.settle()
  expect(world.copysets()).toEqual(['n2,n3,n4'])
  world.change('n2', { zone: 'a' }).change('n3', { zone: 'b' }).change('n5', { zone: 'c' }).settle()
  expect(world.copysets()).toEqual(['n2,n3,n5'])
})

test.each(['ab', 'abc', 'abcde'])('services on separate nodes use the same of the zones "%s"', (zones) => {
  const world = new QuietWorld(10, zones)
  for (let i = 1; i <= 10; i++)
    world.change(`n${i}`, { roles: i <= 5 ? ['cluster', 'dist', 'retain'] : ['cluster', 'inbox', 'delayed', 'stream'] })
  world.settle()
  expect(world.copysets()).toHaveLength(2)
  expect(world.tolerance).toMatchObject({ tolerates: 'zone-splits', cause: 'roles' })
  for (const id of world.votersOf('inbox')) world.change(id, { zone: '' })
  expect(world.tolerance.tolerates).toBe('not-every-split')
})

test.each(['cluster', 'inbox'])('with five voters for %s, the other services share three of them', (service) => {
  const world = new QuietWorld(8).set([`services.${service}.voters`, '5'])
  world.change('n2', { decommissioning: true }).settle()
  expect(world.copysets()).toEqual(['n1,n3,n4', 'n1,n3,n4,n5,n6'])
  expect(world.votersOf('cluster')).toHaveLength(5)
  expect(world.tolerance).toMatchObject({ tolerates: 'not-every-split', cause: 'replica-counts' })
})

function promoted(plan: readonly Proposal[]): string[] {
  const changes = plan.flatMap(({ action }) => (action.type === 'change' ? action.changes : []))
  return changes.filter(({ to }) => to === 'voter').map(({ store }) => store)
}

/** A cluster that n1 has founded, with every service and several ranges of two of them. */
class QuietWorld {
  readonly cluster = new Cluster()
  rules!: Rules
  /** If set, each store's free space is this minus its replicas. */
  diskBytes: number | null = null
  readonly #zones: string

  /** @param zones one letter per zone, which the nodes get in turn. `-` is no zone. */
  constructor(nodes: number, zones = '') {
    this.#zones = zones
    for (const service of SERVICES) this.cluster.addRange(service, service, ['n1'])
    this.set(['services.inbox.preSplit', '40,80,c0'], ['services.stream.preSplit', '80']).addNodes(1).settle()
    this.set()
    this.addNodes(nodes - 1).settle()
  }

  get ranges(): ModelRange[] {
    return [...this.cluster.ranges.values()]
  }

  get tolerance() {
    return splitTolerance(this.cluster.clusterState(), this.rules)
  }

  set(...texts: RuleText[]): this {
    this.rules = rulesFromTexts({ dist: 3, inbox: 3, retain: 3 }, [['enabled.merge', 'false'], ...texts])
    return this
  }

  addNodes(count: number): this {
    for (let added = 0; added < count; added++) {
      const { size } = this.cluster.stores
      const zone = this.#zones.charAt(size % this.#zones.length).replace('-', '')
      this.cluster.addStore(`n${size + 1}`, { zone, roles: ['mqtt', ...SERVICES] })
    }
    return this
  }

  change(id: string, state: Partial<StoreView>): this {
    Object.assign(this.cluster.stores.get(id)!, state)
    this.cluster.pass(0)
    return this
  }

  /** Executes proposals until there are none, and returns them. */
  settle(): Proposal[] {
    const all: Proposal[] = []
    for (let round = 0; round < 100; round++) {
      this.cluster.pass(30_000)
      if (this.diskBytes !== null) this.#reportDisks(this.diskBytes)
      const plan = balance(this.cluster.clusterState(), this.cluster.nowMs, this.rules)
      if (plan.length === 0 && this.ranges.every(({ ledForMs }) => ledForMs > 0)) return all
      for (const proposal of plan) this.cluster.apply(proposal)
      all.push(...plan)
    }
    throw new Error(`Balancing does not end: ${JSON.stringify(all.slice(-4))}`)
  }

  /** Runs a round in which each leader wrongly sees some of the nodes as slow. */
  planAlone(random: Random): void {
    const plan = [...this.cluster.stores.keys()].flatMap((self) => {
      const state = structuredClone(this.cluster.clusterState(self))
      for (const store of state.stores) store.slow = random.below(3) === 0
      return balance(state, this.cluster.nowMs, this.rules)
    })
    for (const proposal of plan) this.cluster.apply(proposal)
    this.cluster.pass(30_000)
  }

  votersOf(range: string): string[] {
    return votersOf(this.cluster.ranges.get(range)!)
  }

  /** Returns the distinct voter sets of the services, or of all. */
  copysets(...services: string[]): string[] {
    const ranges = this.ranges.filter(
      ({ descriptor }) => services.length === 0 || services.includes(descriptor.service),
    )
    return [...new Set(ranges.map((range) => votersOf(range).sort().join()))].sort()
  }

  expectTogether(count: number): void {
    const { cluster, rules } = this
    const voters = this.votersOf('cluster')
    expect(this.copysets()).toEqual([voters.sort().join()])
    expect(voters).toHaveLength(count)
    expect(this.tolerance).toEqual({ tolerates: 'any-split', cause: null, apart: [] })
    expect(balancingProgress(cluster.clusterState(), cluster.nowMs, rules).pending).toEqual([])
    const zonesOf = (stores: StoreView[]) => new Set(stores.map(({ zone }) => zone)).size
    const staying = [...cluster.stores.values()].filter(({ alive, decommissioning }) => alive && !decommissioning)
    expect(zonesOf(staying.filter(({ id }) => voters.includes(id)))).toBe(Math.min(count, zonesOf(staying)))
  }

  #reportDisks(diskBytes: number): void {
    for (const [id, store] of this.cluster.stores) {
      const held = this.ranges.filter(({ descriptor }) => descriptor.replicas.some((replica) => replica.store === id))
      store.freeBytes = held.reduce((free, { sizeBytes }) => free - sizeBytes, diskBytes)
    }
  }
}
