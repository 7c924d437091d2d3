import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import type { RouteChange, TopicEntry } from '../../../src/dist/index.ts'
import { RouteTable } from '../../../src/dist/match/table.ts'
import { MatchBarrier } from '../../../src/dist/match-barrier.ts'
import { routeCoprocessor } from '../../../src/dist/store/coprocessor.ts'
import { DistStoreClient } from '../../../src/dist/store-client.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { chaosWorld } from '../../simulation/simulator/chaos.ts'
import { seeds } from '../../simulation/simulator/seeds.ts'
import { World } from '../../simulation/simulator/world.ts'
import { ClusterOfOne } from '../../support/cluster-of-one.ts'
import { describeEntry, ModelDist, plain, receiverName, routes, TENANTS, topics } from './model.ts'

const ROUNDS = 12
const CHANGES_MAX = 10
/** Far fewer filters than changes, so that the same routes are added, updated and removed. */
const FILTERS = ['a', 'a/+', 'a/#', 'b/c', '+/c', '#', '$x/#', '//']

/**
 * Runs a reference model next to the real service under faults: delays, rejections, losses, duplicates, crashes and
 * splits.
 */
class Scene {
  readonly world: World
  readonly model = new ModelDist()
  readonly chaos
  table!: RouteTable
  acknowledged = 0
  readonly #dist: DistStoreClient
  /** Number of changes in flight, by route. */
  readonly #pending = new Map<string, number>()
  readonly #entries = new Set<TopicEntry>()
  #changes: RouteChange[] = []
  #topics: string[] = []

  constructor(seed: number) {
    this.world = new World({ seed })
    // Every second run keeps its table across crashes, like a node whose replica moves away and comes back.
    const makeTable = () =>
      new RouteTable({ defer: this.world.defer, scheduler: new Scheduler(this.world), cacheBytesMax: 20_000, seed })
    const kept = seed % 2 === 0 ? makeTable() : null
    this.chaos = chaosWorld({
      seed,
      world: this.world,
      coprocessor: routeCoprocessor,
      crashMs: 700,
      splitMs: 200,
      makeObserver: () => {
        if (kept === null) this.#entries.clear()
        this.table = kept ?? makeTable()
        return this.table
      },
      splits: ['t1\0a/', 't2\0#'].map((key) => Buffer.from(key)),
    })
    const { clock, defer } = this.world
    const leases = new ClusterOfOne('store', clock, defer).matchLeases
    const scheduler = new Scheduler(this.world)
    const barrier = new MatchBarrier({ leases, clock, scheduler, isLoaded: () => true, isCutOff: () => false })
    this.#dist = new DistStoreClient(this.chaos.client, this.table, barrier)
  }

  /** Draws the routes and the topics of the rounds. */
  async draw(seed: number): Promise<void> {
    const drawn = await fc.sample(routes, { seed, numRuns: 400 })
    this.#changes = drawn.map((route) => ({ ...route, op: 'add', filter: this.#one(FILTERS) }))
    this.#topics = await fc.sample(topics, { seed, numRuns: 12 })
  }

  async round(): Promise<void> {
    const count = 1 + this.world.random.below(CHANGES_MAX)
    const calls = Array.from({ length: count }, () => this.#call())
    for (let i = 0; i < 5; i++) this.#keep(this.table.match(this.#one(TENANTS), this.#one(this.#topics)))
    await this.world.resolve(Promise.all(calls))
    this.check()
  }

  /** Once all changes are acknowledged, checks that matches agree with the model, provided that the table is loaded. */
  check(): void {
    if (!this.#up()) return
    for (const tenant of TENANTS) {
      for (const topic of this.#topics) this.#compare(this.table.match(tenant, topic))
    }
    for (const entry of this.#entries) if (entry.alive) this.#compare(entry)
  }

  async listed(tenant: TenantId): Promise<unknown[]> {
    const { routes: found, next } = await this.world.resolve(this.#dist.routes(tenant, { limit: 1_000 }))
    expect(next).toBeNull()
    return found.map(plain).sort()
  }

  #up(): boolean {
    return this.chaos.store !== null && this.table.ready()
  }

  #call(): Promise<void> {
    const op = this.world.random.below(3) === 0 ? 'remove' : 'add'
    const change: RouteChange = { ...this.#one(this.#changes), op }
    const name = JSON.stringify([change.tenant, change.filter, receiverName(change.receiver)])
    this.#pending.set(name, (this.#pending.get(name) ?? 0) + 1)
    this.model.apply(change)
    return new Promise((resolve, reject) => {
      this.#dist.changeWith(change, (error) => {
        if (error !== null) return reject(error)
        this.acknowledged++
        const left = this.#pending.get(name)! - 1
        this.#pending.set(name, left)
        if (left === 0 && this.#up()) this.#checkRoute(change)
        return resolve()
      })
    })
  }

  /** Checks that this one route matches exactly if the model has it. Other changes may still be in flight. */
  #checkRoute(change: RouteChange): void {
    const { tenant, filter, receiver } = change
    const should = this.model.routes.has(JSON.stringify([tenant, filter, receiverName(receiver)]))
    const is = holds(this.table.match(tenant, filter.replaceAll('+', 'x').replaceAll('#', 'y')), change)
    // A route with a newer incarnation of the same inbox hides this one.
    if (is === should || (receiver.kind === 'inbox' && should)) return
    this.world.fail(new Error(`An acknowledged change is not in effect: ${JSON.stringify({ change, is, should })}`))
  }

  #compare(entry: TopicEntry): void {
    expect(describeEntry(entry)).toEqual(this.model.expected(entry.tenant, entry.topic))
  }

  #keep(entry: TopicEntry): void {
    if (this.chaos.store === null) return
    for (const each of this.#entries) if (!each.alive) this.#entries.delete(each)
    this.#entries.add(entry)
  }

  #one<Item>(items: readonly Item[]): Item {
    return items[this.world.random.below(items.length)]!
  }
}

function holds(entry: TopicEntry, { filter, receiver }: RouteChange): boolean {
  switch (receiver.kind) {
    case 'node':
      return entry.nodes.some(({ node, filters }) => node === receiver.node && filters.includes(filter))
    case 'inbox':
      return entry.inboxes.some(
        (each) => each.inbox === receiver.inbox && each.subscriptions.some((s) => s.filter === filter),
      )
    case 'plugin':
      return entry.plugins.some(
        (each) => receiverName({ kind: 'plugin', ...each }) === receiverName(receiver) && each.filter === filter,
      )
    case 'group': {
      const named = entry.groups.filter((each) => each.filter === filter)
      const members = named.flatMap(({ group, ordered, members }) =>
        members.map((member) => receiverName({ kind: 'group', group, ordered, member })),
      )
      return members.includes(receiverName(receiver))
    }
  }
}

for (const seed of seeds(40, 8)) {
  test(`matches agree with the model after every acknowledged change, seed=${seed}`, async () => {
    const scene = new Scene(seed)
    await scene.draw(seed)
    for (let i = 0; i < ROUNDS; i++) {
      await scene.round()
      expect(scene.chaos.health()).toEqual([])
    }
    scene.chaos.calm()
    await scene.world.runUntil(() => scene.table.ready())
    scene.check()
    expect(scene.chaos.store!.ranges().length).toBeGreaterThanOrEqual(3)
    for (const tenant of TENANTS) {
      const model = [...scene.model.routes.values()].filter((route) => route.tenant === tenant)
      expect(await scene.listed(tenant)).toEqual(model.map(plain).sort())
    }
    expect(scene.table.stats().routes).toBe(scene.model.routes.size)
    expect(scene.acknowledged).toBeGreaterThan(ROUNDS)
  })
}
