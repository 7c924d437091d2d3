import assert from 'node:assert/strict'
import { CLIENT_LIMITS } from '../../../../src/kv/client/routed-client.ts'
import { within } from '../../../../src/kv/engine/bytes.ts'
import { leasesCover } from '../../../../src/kv/lease/index.ts'
import type { Store } from '../../../../src/kv/store/store.ts'
import type { Packet } from '../../../../src/kv/store/transport/packet.ts'
import { SimulatedCluster } from '../../../simulation/simulator/cluster.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, Toy, type ToyCommand, ToyObserver } from '../toy.ts'

export const KEYS = ['a', 'b', 'd', 'e', 'g', 'h', 'k', 'm', 'p', 's', 'v', 'y']
const ALL = ['s1', 's2', 's3', 's4']
const ignore = (): void => {}

/** An observer that keeps its state across a merge. */
class KeepingObserver extends ToyObserver {
  merged(left: { id: string }, right: { id: string }): void {
    this.log.push(`merged ${right.id} into ${left.id}`)
  }
}

/** Stands for the coprocessor of `dist`, whose learners are lazy. */
class ToyRoutes extends Toy {
  readonly lazyLearners = true
}

export interface MatchSetup {
  seed?: number
  stores?: readonly string[]
  voters?: number
  splits?: readonly string[]
  keeps?: boolean
  delayMsMax?: number
}

/** A match lease test rig. Words stand for routes: a match is correct if it finds every acknowledged word. */
export class MatchRig {
  readonly world: World
  readonly cluster: SimulatedCluster<ToyCommand, never, never, never, never>
  readonly stores: readonly string[]
  /** The words that the leader has acknowledged, by key. */
  readonly answered = new Map<string, Set<string>>(KEYS.map((key) => [key, new Set()]))
  /** Lease messages for this range are dropped to and from this store. */
  loses: { range: string; store: string } | null = null
  /** Response times at the client, in ms. */
  readonly waits: number[] = []
  /** Receives every packet between stores. */
  onPacket: (from: string, to: string, packet: Packet) => void = ignore
  matched = 0
  refused = 0
  /** How long each store was suspended with its monotonic clock stopped, in ms. */
  readonly #slept = new Map<string, number>()
  readonly #clients
  #words = 0

  constructor({ seed = 1, stores = ALL.slice(0, 3), voters, splits = [], keeps = true, delayMsMax = 2 }: MatchSetup) {
    this.stores = stores
    this.world = new World({ seed, network: { lossPercent: 0, delayMsMin: 0.2, delayMsMax } })
    this.cluster = new SimulatedCluster({
      world: this.world,
      stores,
      voters: voters ?? stores.length,
      splits: splits.map((each) => bytes(each)),
      coprocessor: () => new ToyRoutes() as never,
      makeObserver: () => (keeps ? new KeepingObserver() : new ToyObserver()) as never,
      leases: {
        clock: (clock, store) => ({
          ...clock,
          monotonic: () => clock.monotonic() - (this.#slept.get(store) ?? 0),
          suspendedMs: () => this.#slept.get(store) ?? 0,
        }),
        loses: (from, to, range) => this.loses?.range === range && [from, to].includes(this.loses.store),
      },
      sending: (from, to, packets) => {
        for (const packet of packets) this.onPacket(from, to, packet)
      },
      answers: (_store, batch, error) => {
        if (error !== null) return
        for (const command of batch.commands)
          if (command.type === 'append') this.answered.get(command.key)!.add(command.word)
      },
    })
    this.#clients = [this.cluster.client(20_000), this.cluster.client(20_000)]
  }

  /** Adds a route. Resolves with the response. */
  add(key: string): Promise<unknown> {
    const { elapsedMs } = this.world
    const command: ToyCommand = { type: 'append', key, word: `w${++this.#words}` }
    const done = this.#clients[this.#words % 2]!.mutate(bytes(`k${key}`), command)
    done.then(() => this.waits.push(this.world.elapsedMs - elapsedMs), ignore)
    return done
  }

  /** Gives each of `stores` a learner of every range, and waits until they can match. */
  async addLearners(stores: readonly string[]): Promise<void> {
    const { world, cluster } = this
    await world.resolve(Promise.all(KEYS.map((key) => this.add(key))))
    const changes = stores.map((store) => ({ store, role: 'learner' as const }))
    for (const { descriptor } of cluster.store(this.stores[0]!).ranges())
      await world.resolve(cluster.store(cluster.leader(descriptor.id)!).change(descriptor.id, changes))
    await world.runUntil(() => stores.every((store) => KEYS.every((key) => this.hasLease(store, key))))
  }

  /** Whether the store may match the key's routes now. */
  hasLease(store: string, key: string): boolean {
    const leases = this.cluster.leases(store)
    const nowMs = leases.now()
    const spans = leases.spans().map(({ start, end, untilMs }) => ({ start, end, held: untilMs > nowMs }))
    return leasesCover(spans, bytes(`k${key}`), bytes(`k${key}\0`))
  }

  /** Simulates a publish at the store, queued behind its earlier events. */
  publish(store: string, key: string): void {
    if (!this.cluster.up.includes(store)) return
    this.cluster.machine(store).defer()(() => this.match(store, key))
  }

  match(store: string, key: string): void {
    if (!this.hasLease(store, key)) {
      this.refused++
      this.cluster.leases(store).want()
      return
    }
    this.matched++
    const { state } = this.cluster.observer(store) as unknown as ToyObserver
    const found = new Set((state.get(`k${key}`) ?? '').split(' '))
    const missing = [...this.answered.get(key)!].filter((word) => !found.has(word))
    if (missing.length === 0) return
    const at = this.world.elapsedMs
    this.world.fail(new Error(`At ${at} ms ${store} matches "${key}" without the acknowledged routes ${missing}`))
  }

  /** Pauses a store. With `asleep`, its monotonic clock stops too. */
  pause(store: string, forMs: number, asleep: boolean): void {
    const machine = this.cluster.machine(store)
    if (!this.cluster.up.includes(store) || machine.paused) return
    const instance = this.cluster.store(store)
    machine.pause()
    // These publishes are the first thing that the store handles when it resumes.
    for (const key of KEYS) this.publish(store, key)
    this.world.clock.after(forMs, () => {
      if (!this.#isSame(store, instance) || !machine.paused) return
      if (asleep) this.#slept.set(store, (this.#slept.get(store) ?? 0) + forMs)
      machine.resume()
    })
  }

  #isSame(store: string, instance: Store): boolean {
    return this.cluster.up.includes(store) && this.cluster.store(store) === instance
  }

  /** Whether every store has a valid match lease for each range that the leader places on it. */
  able(): boolean {
    return KEYS.every((key) => {
      const led = this.cluster.up.flatMap((store) => this.cluster.store(store).ranges()).filter(({ leads }) => leads)
      const range = led.find(({ descriptor }) => within(bytes(`k${key}`), descriptor))
      return range?.descriptor.replicas.every(({ store }) => this.hasLease(store, key)) ?? false
    })
  }
}

/** Runs random faults, splits, merges and replica moves, then heals everything. */
export async function matchChaos(seed: number, forMs = 20_000): Promise<MatchRig> {
  const moves = seed % 3 === 0
  // A third of the seeds have permanent learners: one beside three voters, or three beside one.
  const voters = seed % 6 === 4 ? 1 : 3
  const stores = seed % 3 === 2 ? ALL.slice(0, 3) : ALL
  const rig = new MatchRig({
    seed,
    stores,
    voters,
    keeps: seed % 5 !== 0,
    delayMsMax: seed % 2 === 0 ? 2 : 40,
    splits: ['kd', 'kh', 'kp'],
  })
  const { world, cluster } = rig
  if (seed % 3 === 1) await rig.addLearners(ALL.slice(voters))
  world.network.options.lossPercent = 2
  world.network.options.duplicatePercent = 3
  let calm = false
  const every = (meanMs: number, work: () => void) => {
    world.clock.after(world.random.float() * meanMs * 2, () => {
      if (calm) return
      work()
      every(meanMs, work)
    })
  }
  const pick = <T>(from: readonly T[]): T | undefined => from[world.random.below(Math.max(1, from.length))]
  const led = (store: string | undefined) =>
    store === undefined
      ? []
      : cluster
          .store(store)
          .ranges()
          .filter(({ leads }) => leads)
  every(20, () => void rig.add(pick(KEYS)!).catch(ignore))
  every(5, () => rig.publish(pick(stores)!, pick(KEYS)!))
  every(6_000, () => {
    const store = pick(stores)!
    cluster.crash(store)
    world.clock.after(world.random.float() * 4_000, () => cluster.start(store))
  })
  every(5_000, () => {
    const store = pick(stores)!
    const others = stores.filter((each) => each !== store)
    if (world.random.below(3) === 0) for (const other of others) world.network.cut(store, other)
    else world.network.partition([store], others)
    world.clock.after(world.random.float() * 5_000, () => world.network.heal())
  })
  every(3_000, () => {
    const leaders = cluster.up.filter((store) => led(store).length > 0)
    const store = world.random.below(2) === 0 ? pick(leaders) : pick(cluster.up)
    if (store !== undefined) rig.pause(store, world.random.float() * 5_000, world.random.below(3) === 0)
  })
  every(7_000, () => {
    const store = pick(cluster.up)
    if (store === undefined || cluster.machine(store).paused) return
    const engine = cluster.engine(store)
    engine.hang()
    world.clock.after(world.random.float() * 3_000, () => {
      if (!cluster.machine(store).paused) engine.resume()
    })
  })
  every(3_000, () => {
    const key = bytes(`k${pick(KEYS)}`)
    for (const store of cluster.up) cluster.store(store).split('inbox', key).catch(ignore)
  })
  every(600, () => {
    const store = pick(cluster.up)
    const left = pick(led(store))
    const end = left?.descriptor.end
    const right = (store === undefined ? [] : cluster.store(store).ranges()).find(
      ({ descriptor: { start } }) => start !== undefined && end !== undefined && Buffer.compare(start, end) === 0,
    )
    if (left === undefined || right === undefined) return
    cluster.store(store!).merge(left.descriptor.id, right.descriptor.id).catch(ignore)
  })
  every(2_000, () => {
    const store = pick(cluster.up)
    const range = pick(led(store))
    const to = pick(range?.descriptor.replicas ?? [])
    if (range !== undefined && to !== undefined)
      cluster.store(store!).transfer(range.descriptor.id, to.store).catch(ignore)
  })
  if (moves) every(1_500, () => move(rig))
  await world.run(forMs)
  calm = true
  world.network.heal()
  Object.assign(world.network.options, { lossPercent: 0, duplicatePercent: 0, delayMsMax: 2 })
  for (const store of stores) {
    cluster.start(store)
    cluster.machine(store).resume()
    cluster.engine(store).resume()
  }
  // Let calls from the fault phase expire first, because a timeout also fails later calls.
  await world.run(CLIENT_LIMITS.deadlineMs)
  await world.runUntil(() => rig.able(), 120_000)
  await world.resolve(Promise.all(KEYS.map((key) => rig.add(key))))
  for (const store of stores) for (const key of KEYS) rig.match(store, key)
  await world.run(1)
  assert(rig.matched > 200, `only ${rig.matched} matches`)
  return rig
}

/** Moves a replica: adds a learner, promotes it and removes another voter. */
function move({ world, cluster }: MatchRig): void {
  const store = cluster.up[world.random.below(Math.max(1, cluster.up.length))]
  if (store === undefined) return
  const led = cluster
    .store(store)
    .ranges()
    .filter(({ leads }) => leads)
  const range = led[world.random.below(Math.max(1, led.length))]
  if (range === undefined) return
  const { id, replicas } = range.descriptor
  const missing = ALL.find((each) => !replicas.some((replica) => replica.store === each))
  const learner = replicas.find(({ role }) => role === 'learner')
  const voters = replicas.filter(({ role }) => role === 'voter')
  const out = voters[world.random.below(voters.length)]!
  if (learner !== undefined) {
    const changes = [
      { store: learner.store, role: 'voter' as const },
      ...(voters.length >= 3 ? [{ store: out.store, role: 'none' as const }] : []),
    ]
    cluster.store(store).change(id, changes).catch(ignore)
  } else if (missing !== undefined) {
    cluster
      .store(store)
      .change(id, [{ store: missing, role: 'learner' }])
      .catch(ignore)
  }
}
