import { BrokerError } from '../../../src/base/errors.ts'
import type { Random } from '../../../src/base/time/clock.ts'
import { areAdjacent } from '../../../src/kv/range/merge.ts'
import type { RangeStats } from '../../../src/kv/store/health/metrics.ts'
import { LINK_MS } from './history.ts'
import type { Machine } from './node.ts'
import { divideAnyGroup } from './partitions.ts'
import { type Fault, oneOf, type Plan } from './plan.ts'
import { SLOWNESS } from './slowness.ts'
import type { BrokerWorld } from './world.ts'

/** Faults that make a node lose its unpersisted state. */
const DEADLY: readonly Fault[] = ['crash', 'power loss', 'all power lost', 'wiped disk']

/** Faults that delay messages between nodes, or make a node lose the ones that it has received. */
const SEPARATE: ReadonlySet<Fault> = new Set([
  ...DEADLY,
  ...(['pause', 'slow network'] as const),
  ...(['symmetric partition', 'asymmetric partition', 'partial partition', 'cut link'] as const),
])

const USUAL: ReadonlySet<Fault> = new Set(['transfer', 'split', 'merge', 'move'])

/** A wrong wall clock, a slow node or a division excuses nothing, so the checkers do not see these faults. */
const UNSEEN: ReadonlySet<Fault> = new Set(['clock jump', 'slow node', 'divide'])

const ignore = (): void => {}

type Way = [from: Machine, to: Machine]

/** The time span of one fault. */
interface Trouble {
  fault: Fault
  fromMs: number
  untilMs: number
  /** The links that were blocked during the fault. */
  ways: readonly Way[]
}

/** Injects the planned faults until it is stopped, then repairs what can be repaired. */
export class Faults {
  readonly troubles: Trouble[] = []
  readonly #plan: Plan
  readonly #it: BrokerWorld
  readonly #random: Random
  #calm = false
  /** The links blocked by the fault that is being injected. */
  #ways: readonly Way[] = []
  /** Ends the active `slow node` or `cut link`. Null if there is none. */
  #endLasting: (() => void) | null = null

  constructor(plan: Plan, it: BrokerWorld) {
    this.#plan = plan
    this.#it = it
    this.#random = it.world.random
    it.world.network.options.delayMsMax = plan.delayMsMax
    for (const [fault, meanMs] of Object.entries(plan.meanMs)) this.#every(fault as Fault, meanMs)
  }

  /** Stops injecting faults and repairs the active ones. Wall clocks stay wrong, because nothing may depend on them. */
  calm(): void {
    const { world, machines } = this.#it
    this.#calm = true
    this.#endLasting?.()
    this.#it.heal()
    world.network.options.delayMsMax = 5
    for (const machine of machines) {
      machine.process.resume()
      machine.process.writeMsMax = 5
      machine.process.disk(machine.disk).resume()
      this.#it.start(machine)
    }
    for (const trouble of this.troubles) trouble.untilMs = Math.min(trouble.untilMs, world.elapsedMs)
  }

  /** Whether any fault other than a clock jump was active in the interval or shortly before it. */
  troubled(fromMs: number, untilMs: number): boolean {
    return this.troubles.some((trouble) => isBetween(trouble, fromMs, untilMs))
  }

  /** Like {@link troubled}, but ignores routine balancer operations, which must not lose messages. */
  broken(fromMs: number, untilMs: number): boolean {
    return this.troubles.some((trouble) => !USUAL.has(trouble.fault) && isBetween(trouble, fromMs, untilMs))
  }

  /**
   * Returns the first time from `ms` on at which the link between two nodes had been up long enough to send its
   * backlog.
   */
  reachedMs(from: Machine, to: Machine, ms: number, faultsBeforeMs = Number.POSITIVE_INFINITY): number {
    let freeMs = ms
    for (const { fromMs, untilMs, ways } of this.troubles) {
      if (fromMs >= faultsBeforeMs) break
      const holdsUp = ways.some((way) => way.includes(from) && way.includes(to))
      if (holdsUp && fromMs <= freeMs + LINK_MS) freeMs = Math.max(freeMs, untilMs + LINK_MS)
    }
    return freeMs
  }

  /** Whether a fault that can keep a node from reaching a quorum was active at any time between the two. */
  lacksQuorum(fromMs: number, untilMs: number): boolean {
    return this.troubles.some((trouble) => {
      const blocks = SEPARATE.has(trouble.fault) || trouble.fault === 'hung disk'
      return blocks && trouble.fromMs <= untilMs && trouble.untilMs >= fromMs
    })
  }

  /** The last time at which a node was down or unreachable from another, or minus infinity if that never happened. */
  get apartUntilMs(): number {
    return Math.max(...this.troubles.filter(({ fault }) => SEPARATE.has(fault)).map(({ untilMs }) => untilMs))
  }

  /** How long all nodes have been up and connected to each other, in ms. */
  get metMs(): number {
    return Math.max(0, this.#it.world.elapsedMs - Math.max(0, this.apartUntilMs))
  }

  #every(fault: Fault, meanMs: number): void {
    this.#it.world.clock.after(this.#random.float() * meanMs * 2, () => {
      if (this.#calm) return
      this.#ways = []
      const forMs = this.#inject(fault)
      if (forMs !== null) {
        const fromMs = this.#it.world.elapsedMs
        this.#it.count(fault)
        if (!UNSEEN.has(fault)) this.troubles.push({ fault, fromMs, untilMs: fromMs + forMs, ways: this.#ways })
        this.#it.note(fault)
      }
      this.#every(fault, meanMs)
    })
  }

  /** Injects a fault. Returns its duration, or null if it cannot be injected now. */
  #inject(fault: Fault): number | null {
    const machine = oneOf(this.#random, this.#it.machines)
    switch (fault) {
      case 'crash':
        return this.#dies(machine, false)
      case 'power loss':
        return this.#dies(machine, true)
      case 'all power lost':
        return Math.max(0, ...this.#it.machines.map((each) => this.#dies(each, true) ?? 0))
      case 'symmetric partition':
        return this.#cut(this.#halves())
      case 'asymmetric partition':
        return this.#cut(this.#halves().filter((_, i) => i % 2 === 0))
      case 'partial partition':
        return this.#cut(this.#halves().filter(([a, b]) => a.index < b.index === this.#random.below(3) > 0))
      case 'pause':
        machine.process.pause()
        this.#ways = this.#waysTo(machine)
        return this.#for(2_500, () => machine.process.resume())
      case 'slow disk':
        machine.process.writeMsMax = 30 + this.#random.below(500)
        return this.#for(2_000, () => {
          machine.process.writeMsMax = 5
        })
      case 'hung disk':
        return this.#hang(machine)
      case 'wiped disk':
        return this.#wipe(machine)
      case 'clock jump':
        machine.time.misadjust(this.#random)
        return 0
      case 'slow network':
        this.#it.world.network.options.delayMsMax = 50 + this.#random.below(400)
        return this.#for(1_500, () => {
          this.#it.world.network.options.delayMsMax = this.#plan.delayMsMax
        })
      case 'slow node':
        return this.#lasting(() => {
          const [name, inject] = oneOf(this.#random, Object.entries(SLOWNESS))
          this.#it.count(`slow node: ${name}`)
          return inject(this.#it, machine)
        })
      case 'cut link':
        return this.#lasting(() => this.#cutLink(machine))
      case 'transfer':
        return this.#transfer(machine)
      case 'split':
        return this.#split(machine)
      case 'merge':
        return this.#merge(machine)
      case 'move':
        return this.#move(machine)
      case 'divide':
        divideAnyGroup(this.#it, machine).catch((error) => error instanceof BrokerError || this.#it.world.fail(error))
        return 0
    }
  }

  #for(meanMs: number, undo: () => void): number {
    const forMs = 50 + this.#random.float() * meanMs * 2 * this.#plan.patience
    this.#it.world.clock.after(forMs, () => {
      if (!this.#calm) undo()
    })
    return forMs
  }

  /** Injects a fault for long enough to demote a node, unless such a fault is active. */
  #lasting(inject: () => () => void): number | null {
    if (this.#endLasting !== null) return null
    const end = inject()
    const forMs = LASTING_MS_MIN + this.#random.below(LASTING_MS_MIN)
    this.#endLasting = () => {
      this.#endLasting = null
      end()
    }
    this.#it.world.clock.after(forMs, () => this.#endLasting?.())
    return forMs
  }

  #cutLink(one: Machine): () => void {
    const other = oneOf(
      this.#random,
      this.#it.machines.filter((each) => each !== one),
    )
    const ways: Way[] = [
      [one, other],
      [other, one],
    ]
    for (const way of ways) this.#it.cut(...way)
    this.#ways = ways
    return () => {
      for (const way of ways) this.#it.join(...way)
    }
  }

  #dies(machine: Machine, powerLoss: boolean): number | null {
    if (machine.node === null) return null
    this.#it.crash(machine, { powerLoss })
    if (this.#plan.meanMs['clock jump'] !== undefined) machine.time.misadjust(this.#random)
    this.#ways = [...this.#ways, ...this.#waysTo(machine)]
    return this.#for(1_500, () => this.#it.start(machine))
  }

  #waysTo(machine: Machine): Way[] {
    return this.#it.machines.map((other) => [other, machine])
  }

  /** Splits the nodes into two groups and returns all links between them, in both directions. */
  #halves(): Way[] {
    const { machines } = this.#it
    const left = machines.filter(() => this.#random.below(2) === 0)
    const right = machines.filter((each) => !left.includes(each))
    return left.flatMap((a) =>
      right.flatMap((b): Way[] => [
        [a, b],
        [b, a],
      ]),
    )
  }

  #cut(ways: readonly Way[]): number | null {
    if (ways.length === 0) return null
    for (const [a, b] of ways) this.#it.cut(a, b)
    this.#ways = ways
    // Some partitions last long enough for gossip to declare the other side dead.
    const meanMs = this.#random.below(4) === 0 ? 8_000 : 2_000
    return this.#for(meanMs, () => {
      for (const [a, b] of ways) this.#it.join(a, b)
    })
  }

  #hang(machine: Machine): number | null {
    if (machine.node === null || machine.process.paused) return null
    const disk = machine.process.disk(machine.disk)
    disk.hang()
    return this.#for(1_500, () => disk.resume())
  }

  /** Wipes a disk, but only if every range is fully replicated and keeps a quorum without it. */
  #wipe(victim: Machine): number | null {
    if (victim.node === null || this.#it.counts['wiped disk'] !== undefined) return null
    const { up, machines } = this.#it
    if (up.length < machines.length || this.troubled(this.#it.world.elapsedMs, this.#it.world.elapsedMs)) return null
    for (const { node } of up) {
      for (const { descriptor, leads, joint } of node!.ranges.store.ranges()) {
        const voters = descriptor.replicas.filter(({ role }) => role === 'voter')
        if (leads && (joint || voters.length < 3)) return null
      }
    }
    this.#it.crash(victim)
    victim.wipe()
    this.#ways = this.#waysTo(victim)
    return this.#for(2_000, () => this.#it.start(victim))
  }

  #transfer({ node }: Machine): number | null {
    const led = node?.ranges.store.ranges().filter(({ leads }) => leads) ?? []
    if (led.length === 0) return null
    const { id, replicas } = oneOf(this.#random, led).descriptor
    const others = replicas.filter(({ store, role }) => role === 'voter' && store !== node!.machine.hostId)
    if (others.length === 0) return null
    node!.ranges.store.transfer(id, oneOf(this.#random, others).store).catch(ignore)
    return 0
  }

  #split({ node }: Machine): number | null {
    if (node === null) return null
    const streamRanges = node.ranges.led('stream')
    if (streamRanges.length > 0) {
      const splitAt = (key: Uint8Array | null) => key && node.ranges.store.split('stream', key)
      node.ranges.middleOf(oneOf(this.#random, streamRanges)).then(splitAt).catch(ignore)
      return 0
    }
    const service = oneOf(this.#random, ['inbox', 'dist', 'retain'] as const)
    const tenant = oneOf(this.#random, ['a', 'b'])
    const name = oneOf(this.#random, ['d', 'g', 'k2', 'p', 's', 't'])
    const cut = node.ranges.splitKeyNear(
      service,
      Buffer.from(`${tenant}${service === 'retain' ? '\x01' : '\0'}${name}`),
    )
    if (cut === null) return null
    node.ranges.store.split(service, cut).catch(ignore)
    return 0
  }

  /** Merges a range with its right neighbour. */
  #merge({ node }: Machine): number | null {
    const here = node?.ranges.store.ranges() ?? []
    const pairs = here.flatMap(({ leads, descriptor: left }) => {
      const isRight = ({ descriptor: right }: RangeStats) => right.service === left.service && areAdjacent(left, right)
      return leads ? here.filter(isRight).map((right) => [left.id, right.descriptor.id] as const) : []
    })
    if (pairs.length === 0) return null
    node!.ranges.store.merge(...oneOf(this.#random, pairs)).catch(ignore)
    return 0
  }

  /** Moves a replica to a node that has none: it is copied first, and then replaces another replica. */
  #move({ node, hostId }: Machine): number | null {
    const moves = (node?.ranges.store.ranges() ?? []).flatMap(
      ({ leads, joint, descriptor: { id, service, replicas } }) => {
        if (!leads || joint || service === 'cluster') return []
        const voters = replicas.filter(({ role }) => role === 'voter').map(({ store }) => store)
        const comes = this.#it.up.filter((machine) => !voters.includes(machine.hostId)).map((machine) => machine.hostId)
        const goes = voters.filter((store) => store !== hostId)
        return comes.length * goes.length === 0 ? [] : [{ id, service, replicas, comes, goes }]
      },
    )
    if (moves.length === 0) return null
    const { id, service, replicas, comes, goes } = oneOf(this.#random, moves)
    const [to, from] = [oneOf(this.#random, comes), oneOf(this.#random, goes)]
    const { store } = node!.ranges
    // Every node needs a `dist` replica for matching.
    const role = service === 'dist' ? 'learner' : 'none'
    const replace = (tries: number): void => {
      const changes = [{ store: to, role: 'voter' } as const, { store: from, role } as const]
      store.change(id, changes).catch(() => {
        if (tries > 0) this.#it.world.clock.after(COPY_POLL_MS, () => replace(tries - 1))
      })
    }
    const isThere = replicas.some((replica) => replica.store === to)
    const copied = isThere ? Promise.resolve() : store.change(id, [{ store: to, role: 'learner' }])
    copied.then(() => replace(COPY_LOOKS), ignore)
    return 0
  }
}

function isBetween(trouble: Trouble, fromMs: number, untilMs: number): boolean {
  return trouble.fromMs <= untilMs && trouble.untilMs + AFTER_MS >= fromMs
}

/** How long the effects of a fault last after it has ended, such as reconnecting links and elections. */
const AFTER_MS = 6_000
const LASTING_MS_MIN = 18_000
/** Interval of the checks whether a replica has caught up, and their maximum number. */
const COPY_POLL_MS = 100
const COPY_LOOKS = 50
