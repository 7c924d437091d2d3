import { NO_CONFIG, type Persisted, type ReplicaId } from '../../../../src/kv/raft/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { Disk, RaftDriver } from './host.ts'

const TICK_MS = 100
const REQUEST_MS = 50
/** The interval at which gossip repeats its suspicion of a dead node. */
const SUSPECT_MS = 2_000

/** The results of a run with slow disks and a healthy network. */
export interface SlowDiskStats {
  /** The longest time without a commit. */
  pauseMsMax: number
  /** The number of new terms. */
  terms: number
  /** The time that each replica spent as leader. */
  led: Map<ReplicaId, number>
}

/**
 * A group with production limits, on disks that write one batch at a time and batch everything that arrives meanwhile,
 * as a store does.
 */
export class SlowDisks {
  readonly world: World
  readonly hosts = new Map<ReplicaId, RaftDriver>()
  /** Each replica's maximum batch duration, in ms. */
  readonly writeMsMax = new Map<ReplicaId, number>()
  readonly #disks = new Map<ReplicaId, Disk>()
  readonly #writing = new Set<RaftDriver>()

  constructor(seed: number, voters: number) {
    this.world = new World({ seed, network: { delayMsMin: 0.2, delayMsMax: 2 } })
    const ids = Array.from({ length: voters }, (_, at) => at + 1)
    for (const id of ids) {
      const disk = new Disk()
      disk.begin({ ...NO_CONFIG, voters: ids })
      this.#disks.set(id, disk)
      this.start(id)
    }
  }

  get leader(): RaftDriver | null {
    let best: RaftDriver | null = null
    for (const host of this.hosts.values()) {
      const { role, term } = host.node.status()
      if (role === 'leader' && (best === null || term > best.node.status().term)) best = host
    }
    return best
  }

  start(id: ReplicaId): void {
    const { world } = this
    const host = new RaftDriver({
      id,
      disk: this.#disks.get(id)!,
      random: world.random,
      limits: { quiesceTicks: 0 },
      send: (message) => world.network.send(`n${id}`, `n${message.to}`, message),
      observe: () => {},
      wrote: () => this.#write(host),
    })
    this.hosts.set(id, host)
    world.network.attach(
      `n${id}`,
      (_, message) => host.alive && host.step({ type: 'message', message: message as never }),
    )
    const tick = () => {
      if (!host.alive) return
      host.step({ type: 'tick' })
      world.clock.after(TICK_MS, tick)
    }
    world.clock.after(TICK_MS * world.random.float(), tick)
  }

  /** Kills a replica. Its connections break, and gossip suspects it while it is down. */
  kill(id: ReplicaId): void {
    this.hosts.get(id)!.crash(0)
    this.hosts.delete(id)
    const suspect = () => {
      if (this.hosts.has(id)) return
      for (const host of this.hosts.values()) host.step({ type: 'suspect', id })
      this.world.clock.after(SUSPECT_MS, suspect)
    }
    this.world.clock.after(50, suspect)
  }

  run(ms: number): SlowDiskStats {
    const { world } = this
    const endMs = world.elapsedMs + ms
    const termOf = () => Math.max(...[...this.hosts.values()].map(({ node }) => node.status().term))
    const commitOf = () => Math.max(...[...this.hosts.values()].map(({ node }) => node.status().commit))
    const course: SlowDiskStats = { pauseMsMax: 0, terms: -termOf(), led: new Map() }
    let commit = commitOf()
    let commitMs = world.elapsedMs
    let nextMs = world.elapsedMs
    while (world.elapsedMs < endMs) {
      world.step()
      if (world.elapsedMs < nextMs) continue
      nextMs += REQUEST_MS
      const { leader } = this
      if (leader !== null) {
        course.led.set(leader.id, (course.led.get(leader.id) ?? 0) + REQUEST_MS / ms)
        leader.step({ type: 'propose', data: Buffer.from('x'), context: 1 })
      }
      if (commitOf() > commit) {
        commit = commitOf()
        commitMs = world.elapsedMs
      }
      course.pauseMsMax = Math.max(course.pauseMsMax, world.elapsedMs - commitMs)
    }
    course.terms += termOf()
    return course
  }

  #write(host: RaftDriver): void {
    if (this.#writing.has(host)) return
    this.#writing.add(host)
    const count = host.queue.length
    this.world.clock.after(this.world.random.float() * (this.writeMsMax.get(host.id) ?? 5), () => {
      this.#writing.delete(host)
      if (!host.alive) return
      const reports: (Persisted | null)[] = []
      for (let at = 0; at < count; at++) reports.push(host.finishWrite())
      for (const report of reports) if (report !== null) host.step(report)
      if (host.queue.length > 0) this.#write(host)
    })
  }
}
