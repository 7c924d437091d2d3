import type { Random } from '../../../src/base/time/clock.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { shapeOf } from './descriptors.ts'
import { bytes, text } from './logic.ts'
import { anyChange, repair } from './members.ts'
import { type Fault, LETTERS, MOVING, oneOf, type Plan } from './plan.ts'
import type { StoreWorld } from './store-world.ts'

const REPAIR_MS = 400
/** How long gossip takes to suspect a dead store. */
const SUSPECT_MS = 2_000
const ignore = (): void => {}

/**
 * Injects the plan's faults until it is stopped, and then heals what can be healed.
 *
 * - `crash`: one store restarts within 4 s and loses any number of unsynced batches. `power loss` does that to all
 *   stores.
 * - `pause`: a store and its disk stall for seconds, and then process everything that arrived meanwhile.
 * - Partitions are symmetric, asymmetric, partial, flapping or bridged by one store. `deserted leader` isolates a
 *   leader with some clients.
 * - `slow disk`: up to 0.6 s per batch. `hung disk`: up to 5 s. `full disk`: commands that need space are rejected for
 *   a while.
 * - `failed disk`: a write fails, and the store stops and restarts. `wiped disk`: the store never returns and is
 *   replaced.
 * - `damaged log`: a disk loses its last 1 to 8 synced batches, and the store detects it. `damaged state`: a snapshot
 *   chunk is corrupted.
 * - `clock jump`: one store's clock moves by up to an hour in either direction.
 * - Membership changes, splits, merges, leadership transfers and false suspicions happen during all of these.
 *
 * Corrupt files and a completely full disk are not simulated here; see `test/simulation/world/damage`, `test/faults/damage` and
 * `test/faults/durability`.
 */
export class Faults {
  readonly counts: Partial<Record<Fault, number>> = {}
  readonly #plan: Plan
  readonly #it: StoreWorld
  readonly #random: Random
  #calm = false
  #dead: readonly string[] = []
  /** Whether groups have lost voters that may be added back. */
  #thinned = false

  constructor(plan: Plan, it: StoreWorld) {
    this.#plan = plan
    this.#it = it
    this.#random = it.world.random
    for (const [fault, meanMs] of Object.entries(plan.meanMs)) this.#every(fault as Fault, meanMs)
    it.diskFailed = (store) => this.#dies(store, 1_000)
    this.#repairAll()
    this.#suspectDead()
  }

  /** Stops injecting faults and heals everything, except that the stores in `stayDead` stay down. */
  calm(stayDead: readonly string[]): void {
    this.#calm = true
    this.#dead = stayDead
    const { cluster, world, stores } = this.#it
    world.network.heal()
    this.#it.full.clear()
    this.#it.damagesNext = false
    Object.assign(world.network.options, { lossPercent: 0, duplicatePercent: 0, delayMsMax: 5 })
    for (const store of stores) {
      const machine = cluster.machine(store)
      machine.resume()
      machine.skewMs = 0
      machine.writeMsMax = 5
      if (stayDead.includes(store)) cluster.crash(store)
      else this.#start(store)
      if (cluster.up.includes(store)) cluster.engine(store).resume()
    }
  }

  /** Returns as many stores as can be down without any range losing its quorum. */
  minority(): string[] {
    const { minorityStaysDead, meanMs } = this.#plan
    if (!minorityStaysDead || MOVING.some((fault) => meanMs[fault] !== undefined)) return []
    const dead: string[] = []
    for (const store of [...this.#it.stores].sort(() => this.#random.float() - 0.5)) {
      const without = [...dead, store]
      const enough = this.#it.descriptors.latest.every(({ replicas }) => {
        const voters = replicas.filter(({ role }) => role === 'voter')
        return voters.filter((each) => !without.includes(each.store)).length * 2 > voters.length
      })
      if (enough) dead.push(store)
    }
    return dead
  }

  #every(fault: Fault, meanMs: number): void {
    this.#it.world.clock.after(this.#random.float() * meanMs * 2, () => {
      if (this.#calm) return
      if (this.#strike(fault)) this.counts[fault] = (this.counts[fault] ?? 0) + 1
      this.#every(fault, meanMs)
    })
  }

  #for(meanMs: number, undo: () => void): void {
    this.#it.world.clock.after(50 + this.#random.float() * meanMs * 2, () => {
      if (!this.#calm) undo()
    })
  }

  /** Injects one fault. Returns false if it is not possible now. */
  #strike(fault: Fault): boolean {
    switch (fault) {
      case 'crash':
        return this.#dies(this.#any(), 2_000)
      case 'power loss':
        for (const store of this.#it.stores) this.#dies(store, 700)
        return true
      case 'symmetric partition':
        return this.#cut(this.#halves())
      case 'asymmetric partition':
        return this.#cut(this.#halves().filter((_, i) => i % 2 === 0))
      case 'partial partition':
        return this.#cut(this.#halves().filter(([a, b]) => a < b === this.#random.below(3) > 0))
      case 'flapping partition':
        return this.#flap(this.#halves(), 3 + this.#random.below(6))
      case 'bridge partition':
        return this.#bridge()
      case 'deserted leader':
        return this.#desert()
      case 'bad network':
        return this.#badNetwork()
      case 'slow disk':
        return this.#slowDisk()
      case 'hung disk':
        return this.#hang()
      case 'failed disk':
        return this.#failDisk()
      case 'wiped disk':
        return this.#wipe()
      case 'damaged log':
        return this.#damageLog()
      case 'damaged state':
        this.#it.damagesNext = true
        return true
      case 'full disk':
        return this.#fill()
      case 'pause':
        return this.#pause()
      case 'clock jump':
        return this.#jump()
      case 'membership':
        return this.#change()
      case 'false suspicion': {
        const { cluster } = this.#it
        if (cluster.up.length === 0) return false
        cluster.store(oneOf(this.#random, cluster.up)).suspect(this.#any())
        return true
      }
      case 'split':
        return this.#split()
      case 'merge':
        return this.#merge()
      case 'transfer':
        return this.#transfer()
      default:
        this.#it.clients.restart()
        return true
    }
  }

  #any(): string {
    return oneOf(this.#random, this.#it.stores)
  }

  #start(store: string): void {
    const { cluster, retired } = this.#it
    if (!retired.has(store) && !this.#dead.includes(store)) cluster.start(store)
  }

  #dies(store: string, downMs: number): boolean {
    const { cluster, world } = this.#it
    if (!cluster.up.includes(store)) return false
    cluster.crash(store)
    world.clock.after(this.#random.float() * downMs * 2, () => this.#start(store))
    return true
  }

  /** Splits stores and clients into two parts, and returns all links between them, in both directions. */
  #halves(): [string, string][] {
    const { stores, clientNames } = this.#it
    const everybody = [...stores, ...clientNames.slice(-this.#plan.clients)]
    const left = everybody.filter(() => this.#random.below(2) === 0)
    const right = everybody.filter((each) => !left.includes(each))
    return bothWays(left, right)
  }

  /** Partitions the stores into two parts that only one store connects. */
  #bridge(): boolean {
    const bridge = this.#any()
    return this.#cut(this.#halves().filter((way) => !way.includes(bridge)))
  }

  /** Isolates a leader from the other stores. Some clients can reach only that leader. */
  #desert(): boolean {
    const led = this.#led()
    if (led === null) return false
    const { stores, clientNames, cluster } = this.#it
    const left = [led.store, ...clientNames.slice(-this.#plan.clients).filter(() => this.#random.below(2) === 0)]
    const others = stores.filter((store) => store !== led.store)
    for (const store of others) if (cluster.up.includes(store)) cluster.store(store).suspect(led.store)
    return this.#cut(bothWays(left, others))
  }

  #cut(ways: readonly [string, string][]): boolean {
    const { network } = this.#it.world
    for (const [a, b] of ways) network.cut(a, b)
    this.#for(2_500, () => {
      for (const [a, b] of ways) network.join(a, b)
    })
    return ways.length > 0
  }

  #flap(ways: readonly [string, string][], times: number): boolean {
    const { network } = this.#it.world
    for (const [a, b] of ways) {
      if (times % 2 === 0) network.join(a, b)
      else network.cut(a, b)
    }
    if (times > 0) this.#for(400, () => void this.#flap(ways, times - 1))
    else for (const [a, b] of ways) network.join(a, b)
    return ways.length > 0
  }

  #badNetwork(): boolean {
    const { options } = this.#it.world.network
    const { lossPercent, duplicatePercent, delayMsMax } = this.#plan
    Object.assign(options, {
      lossPercent: this.#random.below(30),
      duplicatePercent: this.#random.below(30),
      delayMsMax: 20 + this.#random.below(600),
    })
    this.#for(1_500, () => Object.assign(options, { lossPercent, duplicatePercent, delayMsMax }))
    return true
  }

  #slowDisk(): boolean {
    const machine = this.#it.cluster.machine(this.#any())
    machine.writeMsMax = 30 + this.#random.below(600)
    this.#for(2_000, () => {
      machine.writeMsMax = 5
    })
    return true
  }

  #hang(): boolean {
    const store = this.#any()
    const { cluster } = this.#it
    if (!cluster.up.includes(store)) return false
    const engine = cluster.engine(store)
    engine.hang()
    this.#it.world.clock.after(this.#random.float() * 5_000, () => engine.resume())
    return true
  }

  /** Makes the next write fail, which stops the store. */
  #failDisk(): boolean {
    const store = this.#any()
    const { cluster } = this.#it
    if (!cluster.up.includes(store) || cluster.machine(store).paused) return false
    cluster.engine(store).failNext()
    return true
  }

  /**
   * Destroys a disk, but only if earlier losses are repaired and every range keeps its quorum. Otherwise recovery would
   * be impossible.
   */
  #wipe(): boolean {
    const { descriptors, retired, stores } = this.#it
    const victim = this.#any()
    if (stores.length < 3 || this.#it.hasLostReplica) return false
    if (!descriptors.latest.every((range) => this.#goesOnWithout(victim, range, retired))) return false
    this.#it.loseDisk(victim)
    this.#it.addStore()
    return true
  }

  /** Drops a disk's last synced batches, under the same conditions as {@link #wipe}. */
  #damageLog(): boolean {
    const { cluster, descriptors, retired } = this.#it
    const victim = this.#any()
    if (!cluster.up.includes(victim) || cluster.store(victim).ranges().length === 0) return false
    if (this.#it.hasLostReplica) return false
    if (!descriptors.latest.every((range) => this.#goesOnWithout(victim, range, retired))) return false
    this.#it.damageLog(victim)
    this.#thinned = true
    this.#it.world.clock.after(this.#random.float() * 2_000, () => this.#start(victim))
    return true
  }

  #fill(): boolean {
    const store = this.#any()
    this.#it.full.add(store)
    this.#for(1_200, () => this.#it.full.delete(store))
    return true
  }

  /** Whether the range has a stable configuration and a quorum without `victim`. */
  #goesOnWithout(victim: string, latest: RangeDescriptor, lost: ReadonlySet<string>): boolean {
    const { cluster } = this.#it
    const voters = latest.replicas.filter(({ role }) => role === 'voter')
    if (voters.length < 3 || latest.replicas.some(({ store }) => lost.has(store))) return false
    const others = voters.filter(({ store }) => {
      if (store === victim || !cluster.up.includes(store)) return false
      const ranges = cluster.store(store).ranges()
      return ranges.some(({ descriptor, joint }) => !joint && shapeOf(descriptor) === shapeOf(latest))
    })
    return others.length * 2 > voters.length
  }

  #pause(): boolean {
    const machine = this.#it.cluster.machine(this.#any())
    machine.pause()
    this.#for(2_000, () => machine.resume())
    return true
  }

  #jump(): boolean {
    const span = oneOf(this.#random, [1_000, 60_000, 7_200_000])
    this.#it.cluster.machine(this.#any()).skewMs = Math.floor((this.#random.float() - 0.5) * span)
    return true
  }

  #change(): boolean {
    const led = this.#led()
    if (led === null) return false
    const changes = anyChange(led.descriptor, this.#it.stores, this.#random)
    if (changes === null) return false
    this.#it.cluster.store(led.store).change(led.descriptor.id, changes).catch(ignore)
    return true
  }

  #transfer(): boolean {
    const led = this.#led()
    if (led === null) return false
    const others = led.descriptor.replicas.filter(({ store, role }) => store !== led.store && role === 'voter')
    if (others.length === 0) return false
    this.#it.cluster.store(led.store).transfer(led.descriptor.id, oneOf(this.#random, others).store).catch(ignore)
    return true
  }

  /** Splits a range before or between the keys of a random letter. */
  #split(): boolean {
    const key = bytes(`${oneOf(this.#random, [...LETTERS])}${oneOf(this.#random, ['', '', 'm'])}`)
    const range = this.#it.descriptors.latest.find(
      ({ start, end }) =>
        (start === undefined || text(start) < text(key)) && (end === undefined || text(key) < text(end)),
    )
    const leader = range === undefined ? null : this.#it.cluster.leader(range.id)
    if (leader === null) return false
    this.#it.cluster.store(leader).split('inbox', key).catch(ignore)
    return true
  }

  /** Merges a random range with its right neighbour. */
  #merge(): boolean {
    const led = this.#led()
    if (led === null) return false
    const { end } = led.descriptor
    const right = this.#it.descriptors.latest.find(
      ({ start }) => start !== undefined && end !== undefined && text(start) === text(end),
    )
    if (right === undefined) return false
    this.#it.cluster.store(led.store).merge(led.descriptor.id, right.id).catch(ignore)
    return true
  }

  /** Returns a random range and a store that believes it is the leader. */
  #led() {
    const { descriptors } = this.#it
    return descriptors.latest.length === 0 ? null : this.#ledAs(oneOf(this.#random, descriptors.latest).id)
  }

  #ledAs(id: string) {
    const { cluster } = this.#it
    const store = cluster.leader(id)
    if (store === null) return null
    const found = cluster
      .store(store)
      .ranges()
      .find((each) => each.descriptor.id === id)
    return found === undefined ? null : { store, descriptor: found.descriptor }
  }

  /** Simulates gossip's suspicion of dead stores. It continues after the faults stop. */
  #suspectDead(): void {
    const { world, cluster, stores, retired } = this.#it
    world.clock.after(SUSPECT_MS, () => {
      const dead = [...stores, ...retired].filter((store) => !cluster.up.includes(store))
      for (const store of cluster.up) for (const each of dead) cluster.store(store).suspect(each)
      this.#suspectDead()
    })
  }

  /**
   * Acts as the balancer: replaces replicas on lost disks and repairs groups of two. It continues after the faults
   * stop.
   */
  #repairAll(): void {
    const { world, cluster, retired, descriptors, stores } = this.#it
    world.clock.after(REPAIR_MS, () => {
      const grows = this.#thinned && !this.#calm
      for (const { id } of retired.size > 0 || grows ? descriptors.latest : []) {
        const led = this.#ledAs(id)
        if (led === null) continue
        const { store, descriptor } = led
        const isThin = grows && descriptor.replicas.filter(({ role }) => role === 'voter').length === 2
        const changes =
          repair(descriptor, retired, stores) ?? (isThin ? anyChange(descriptor, stores, this.#random) : null)
        if (changes !== null) cluster.store(store).change(id, changes).catch(ignore)
      }
      this.#repairAll()
    })
  }
}

function bothWays(left: readonly string[], right: readonly string[]): [string, string][] {
  return left.flatMap((a) =>
    right.flatMap((b): [string, string][] => [
      [a, b],
      [b, a],
    ]),
  )
}
