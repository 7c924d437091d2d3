import type { Random } from '../../../../src/base/time/clock.ts'
import {
  type ConfState,
  entryBytes,
  type Input,
  type MemberChange,
  NO_CONFIG,
  RAFT_LIMITS,
  type RaftLimits,
  type Ready,
  type ReplicaId,
} from '../../../../src/kv/raft/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { Disk, entry, RaftDriver, type SentMessage } from './host.ts'
import { Invariants, Violation } from './invariants.ts'
import { RegisterHistory } from './register.ts'

export interface RaftWorldOptions {
  seed: number
  voters: number
  /** Additional replicas that join and leave. */
  spares: number
  lossPercent: number
  duplicatePercent: number
  delayMsMax: number
  /** Mean time between events of each kind, in ms; 0 = never. */
  crashMs: number
  partitionMs: number
  slowDiskMs: number
  /** Percentage of write completions that are delayed and reordered. */
  lateReportPercent: number
  pauseMs: number
  /** Percentage of granted votes and accepted appends whose sender crashes soon after. */
  lastWordsPercent: number
  /** Percentage of leaders that crash after sending some of their first messages. */
  diesYoungPercent: number
  changeMs: number
  transferMs: number
  suspectMs: number
  requestMs: number
  /** Percentage of requests that trigger a full log compaction. */
  compactPercent: number
  /** Percentage of snapshots that are streamed into a cleared replica, which may crash meanwhile. */
  piecesPercent: number
  /** Percentage of log reads that find the entries unavailable. */
  coldPercent: number
  /** Whether every second proposal wants an early acknowledgement. */
  early?: boolean
  /** Whether reads name another replica as their witness, with its term when the read begins. */
  witnesses?: boolean
  /** Whether to check only the client-visible history. */
  blind?: boolean
  limits: Partial<RaftLimits>
}

const TICK_MS = 100

/** Simulates a Raft group with delayed, lost, duplicated and reordered messages, slow disks and crashes. */
export class RaftWorld {
  readonly world: World
  readonly invariants: Invariants
  readonly hosts = new Map<ReplicaId, RaftDriver>()
  readonly disks = new Map<ReplicaId, Disk>()
  readonly counts: Record<string, number> = {}
  readonly #options: RaftWorldOptions
  readonly #random: Random
  readonly #slow = new Set<ReplicaId>()
  readonly #writing = new Set<RaftDriver>()
  /** The inputs queued for paused processes. */
  readonly #paused = new Map<RaftDriver, Input[]>()
  readonly #requests = new Map<number, { kind: 'write' | 'read'; floor: number }>()
  /** The disks that are receiving a streamed snapshot. */
  readonly #filling = new Set<Disk>()
  readonly #history = new RegisterHistory()
  readonly #writes = new Map<string, number>()
  readonly #reads = new Map<RaftDriver, { context: number; index: number; floor: number }[]>()
  #context = 0
  /** The lowest index that a linearizable read starting now may return. */
  #floor = 0
  #calm = false
  readonly #dead = new Set<ReplicaId>()
  #failure: unknown = null

  constructor(options: RaftWorldOptions) {
    const { seed, lossPercent, duplicatePercent, delayMsMax, voters, spares, limits } = options
    this.#options = options
    this.world = new World({ seed, network: { lossPercent, duplicatePercent, delayMsMax } })
    this.#random = this.world.random
    const { inflightBytesMax, appendBytesMax } = { ...RAFT_LIMITS, ...limits }
    const inflightMax = Math.ceil((inflightBytesMax + appendBytesMax) / entryBytes(entry(1, 1, '')))
    this.invariants = new Invariants(this.disks, inflightMax)
    const ids = Array.from({ length: voters + spares }, (_, at) => at + 1)
    const config: ConfState = { ...NO_CONFIG, voters: ids.slice(0, voters) }
    for (const id of ids) {
      const disk = new Disk()
      if (id <= voters) disk.begin(config)
      this.disks.set(id, disk)
      this.world.network.attach(`n${id}`, (_, message) => this.#arrive(id, message as SentMessage))
      this.#start(id)
    }
    this.#every(options.crashMs, () => this.#crash(this.#any()))
    this.#every(options.partitionMs, () => this.#partition())
    this.#every(options.slowDiskMs, () => this.#slowDisk())
    this.#every(options.pauseMs, () => this.#pause())
    this.#every(options.changeMs, () => this.#change())
    this.#every(options.transferMs, () => this.#transfer())
    this.#every(options.suspectMs, () => this.#suspect())
    this.#every(options.requestMs, () => this.#request())
  }

  /** Runs for `ms` of simulated time; throws at the first violation. */
  run(ms: number): void {
    const endMs = this.world.elapsedMs + ms
    while (this.world.elapsedMs < endMs) this.step()
  }

  step(): void {
    this.world.step()
    if (this.#failure !== null) throw this.#failure
  }

  /**
   * Returns as many replicas as may die permanently. None during a configuration change, which may need all of them.
   */
  minority(): ReplicaId[] {
    const { voters, changeMs } = this.#options
    if (changeMs > 0) return []
    const ids = Array.from({ length: voters }, (_, at) => at + 1).sort(() => this.#random.float() - 0.5)
    return ids.slice(0, this.#random.below(((voters - 1) >> 1) + 1))
  }

  /** Stops all faults. The replicas in `dead` stay down. */
  calm(dead: readonly ReplicaId[] = []): void {
    for (const id of dead) {
      const host = this.hosts.get(id)
      if (host !== undefined) this.#down(host, this.#random.below(host.queue.length + 1))
      this.#dead.add(id)
    }
    if (!this.#calm) this.counts.reads = this.#history.check('')
    this.#calm = true
    Object.assign(this.world.network.options, { lossPercent: 0, duplicatePercent: 0, delayMsMax: 5 })
    this.world.network.heal()
    this.#slow.clear()
    for (const id of this.disks.keys()) if (!this.hosts.has(id)) this.#start(id)
    this.#filling.clear()
  }

  /** Checks that the healed group makes progress and all members reach the same state within `maxMs`. */
  converge(maxMs: number): void {
    const endMs = this.world.elapsedMs + maxMs
    const mark = `calm-${this.#context}`
    let checkMs = 0
    for (;;) {
      this.step()
      if (this.world.elapsedMs < checkMs) continue
      checkMs = this.world.elapsedMs + TICK_MS
      const leader = this.leader()
      if (leader !== null && leader.app.value !== mark) {
        this.#submit(leader, 'write', (context) => ({ type: 'propose', data: Buffer.from(mark), context }))
      }
      if (leader !== null && this.#isConverged(leader, mark)) return
      if (this.world.elapsedMs > endMs) throw new Violation(`No progress within ${maxMs} ms: ${this.describe()}`)
    }
  }

  /** Returns the leader with the highest term. */
  leader(): RaftDriver | null {
    let best: RaftDriver | null = null
    for (const host of this.hosts.values()) {
      const { role, term } = host.node.status()
      if (role === 'leader' && (best === null || term > best.node.status().term)) best = host
    }
    return best
  }

  describe(): string {
    return [...this.hosts.values()].map(({ node }) => JSON.stringify(node.status())).join('\n')
  }

  #isConverged(leader: RaftDriver, mark: string): boolean {
    const { config, commit } = leader.node.status()
    const members = [...config.voters, ...config.outgoing, ...config.learners]
    return members.every((id) => {
      if (this.#dead.has(id)) return true
      const { app } = this.hosts.get(id)!
      return app.value === mark && app.index === commit
    })
  }

  #start(id: ReplicaId): void {
    if (this.#dead.has(id)) return
    const disk = this.disks.get(id)!
    disk.cold = () => !this.#calm && this.#random.float() * 100 < this.#options.coldPercent
    const host = new RaftDriver({
      id,
      disk,
      random: this.#random,
      limits: this.#options.limits,
      send: (message) => this.#send(message),
      observe: (ready, it) => this.#observe(ready, it),
      commits: (upTo, config) => this.invariants.commits(upTo, config),
      wrote: (it) => this.#write(it),
    })
    this.hosts.set(id, host)
    this.#reads.set(host, [])
    this.invariants.started(host)
    this.#tickLater(host)
  }

  /** Schedules the next tick. A quiesced replica gets none. */
  #tickLater(host: RaftDriver): void {
    this.world.clock.after(TICK_MS * (0.9 + this.#random.float() * 0.2), () => {
      if (!host.alive) return
      if (!host.node.quiescent && !this.#paused.has(host)) this.#step(host, { type: 'tick' })
      else if (host.node.status().applied < host.node.status().commit) this.#perform(host, () => host.drain())
      this.#tickLater(host)
    })
  }

  #step(host: RaftDriver, input: Input): void {
    if (!host.alive || this.#failure !== null) return
    const backlog = this.#paused.get(host)
    if (backlog !== undefined) {
      backlog.push(input)
      return
    }
    this.#perform(host, () => host.step(input))
  }

  #perform(host: RaftDriver, work: () => void): void {
    try {
      work()
      this.invariants.checkState(host)
      this.invariants.checkBeliefs(host)
      this.#serve(host)
    } catch (error) {
      this.#failure = error
    }
  }

  #observe(ready: Ready, host: RaftDriver): void {
    this.invariants.observe(ready, host)
    for (const { context, index, term } of ready.accepted) {
      if (this.#requests.has(context)) this.#writes.set(`${host.id} ${index}/${term}`, context)
    }
    for (const { index, term } of ready.committed) {
      const context = this.#writes.get(`${host.id} ${index}/${term}`)
      if (context === undefined) continue
      this.#count('acknowledged')
      const { floor } = this.#requests.get(context)!
      if (index <= floor && !this.#options.blind)
        throw new Violation(`Write ${index} is ordered before the already acknowledged index ${floor}`)
      this.#history.end(context)
      this.#floor = Math.max(this.#floor, index)
    }
    for (const { context, index } of ready.reads) {
      this.#reads.get(host)!.push({ context, index, floor: this.#requests.get(context)!.floor })
    }
    for (const { code, context } of ready.refused) {
      this.#count(code)
      this.#history.refused(context)
    }
    if (ready.received > 0) this.#count('received')
    if (ready.snapshot !== null) this.#count('snapshots')
    if (ready.leadership?.role === 'leader') this.#elected(host)
    for (const { config } of ready.configs) this.#count(config.outgoing.length > 0 ? 'joint' : 'changes')
  }

  #elected(host: RaftDriver): void {
    this.#count('elections')
    if (this.#calm || this.#random.float() * 100 >= this.#options.diesYoungPercent) return
    this.world.clock.after(0, () => {
      this.#submit(host, 'write', (context) => ({ type: 'propose', data: Buffer.from(`w${context}`), context }))
    })
    this.#crashSoon(host, 60)
  }

  /** Serves granted reads once their index is applied, and checks that they are not stale. */
  #serve(host: RaftDriver): void {
    const waiting = this.#reads.get(host)!
    if (waiting.length === 0) return
    const served = waiting.filter(({ index }) => index <= host.app.index)
    for (const { floor, context } of served) {
      this.#history.end(context, host.app.value)
      if (host.app.index < floor && !this.#options.blind)
        throw new Violation(`Stale read: n${host.id} answers at ${host.app.index}, below ${floor}`)
      this.#floor = Math.max(this.#floor, host.app.index)
    }
    if (served.length > 0) {
      this.#reads.set(
        host,
        waiting.filter(({ index }) => index > host.app.index),
      )
    }
  }

  #send(message: SentMessage): void {
    if (message.type === 'timeout-now' || message.type === 'wake') this.#count(message.type)
    if (message.type === 'heartbeat' && message.quiesce) this.#count('sleep')
    this.invariants.checkMessage(message)
    this.#lastWords(message)
    if (message.type === 'snapshot') this.#sendSnapshot(message)
    else this.world.network.send(`n${message.from}`, `n${message.to}`, message)
  }

  /** Delivers a snapshot after a delay, and reports the result to the sender. */
  #sendSnapshot(message: SentMessage): void {
    const sender = this.hosts.get(message.from)!
    const arrived = this.#calm || this.#random.float() < 0.7
    const report = (whole: boolean) => this.#step(sender, { type: 'snapshot-report', id: message.to, arrived: whole })
    this.world.clock.after(this.#random.float() * 300, () => {
      const host = this.hosts.get(message.to)
      const pieces = !this.#calm && this.#random.float() * 100 < this.#options.piecesPercent
      if (host !== undefined && !this.#paused.has(host) && pieces) return this.#takePieces(host, message, report)
      if (arrived) this.#arrive(message.to, message)
      report(arrived)
    })
  }

  /**
   * Streams a snapshot into a replica, which is down meanwhile. If the stream is interrupted, the replica restarts
   * empty.
   */
  #takePieces(host: RaftDriver, message: SentMessage, report: (whole: boolean) => void): void {
    if (message.type !== 'snapshot') return
    const { snapshot, term, app } = message
    if (!host.node.wants(snapshot, term)) return report(true)
    this.#count('pieces')
    this.#down(host, host.queue.length)
    host.disk.empty(snapshot)
    this.#filling.add(host.disk)
    this.world.clock.after(this.#random.float() * 400, () => {
      const whole = this.#filling.delete(host.disk) && this.#random.below(2) === 0
      if (whole) host.disk.fill(app!)
      else this.#count('emptied')
      if (!this.hosts.has(host.id)) this.#start(host.id)
      report(whole)
    })
  }

  #arrive(id: ReplicaId, message: SentMessage): void {
    const host = this.hosts.get(id)
    if (host === undefined) return
    this.#step(host, { type: 'message', message })
    // A commit-only append gets no response, but may still trigger a crash.
    if (message.type === 'append' && message.answer === 'none') this.#mayDie(host, this.#options.lastWordsPercent / 20)
  }

  #write(host: RaftDriver): void {
    if (this.#writing.has(host)) return
    this.#writing.add(host)
    const ms = this.#random.float() * (this.#slow.has(host.id) ? 3_000 : 8)
    this.world.clock.after(ms, () => {
      if (!host.alive) return
      this.#writing.delete(host)
      const together = 1 + this.#random.below(host.queue.length)
      for (let count = 0; count < together; count++) this.#finishWrite(host)
      if (host.queue.length > 0) this.#write(host)
    })
  }

  /** Completes a write. Its report may be delayed and reordered. */
  #finishWrite(host: RaftDriver): void {
    const before = host.disk.hardState
    const persisted = host.finishWrite()
    this.#checkDisk(host.id, before)
    if (persisted === null) return
    const late = !this.#calm && this.#random.float() * 100 < this.#options.lateReportPercent
    const lateMs = late ? 800 : 5
    this.world.clock.after(this.#random.float() * lateMs, () => this.#step(host, persisted))
  }

  #checkDisk(id: ReplicaId, before: Disk['hardState']): void {
    try {
      this.invariants.checkDisk(id, before, this.disks.get(id)!.hardState)
    } catch (error) {
      this.#failure ??= error
    }
  }

  /** May crash the sender of a vote or acknowledgement, to test that it was durable. */
  #lastWords(message: SentMessage): void {
    const grave = (message.type === 'vote-answer' && message.granted) || message.type === 'vote-request'
    const light = message.type === 'append-answer' && message.accepted
    const percent = this.#options.lastWordsPercent / (grave ? 1 : light ? 20 : Number.POSITIVE_INFINITY)
    this.#mayDie(this.hosts.get(message.from), percent)
  }

  #mayDie(host: RaftDriver | undefined, percent: number): void {
    if (this.#random.float() * 100 >= (this.#calm ? 0 : percent)) return
    if (host !== undefined) this.#crashSoon(host, 10)
  }

  #crashSoon(host: RaftDriver, msMax: number): void {
    this.world.clock.after(this.#random.float() * msMax, () => {
      if (host.alive && !this.#calm) this.#crash(host)
    })
  }

  /** Simulates the connection resets that peers see when a process dies but its machine stays up. */
  #resetConnections(id: ReplicaId): void {
    for (const other of [...this.hosts.values()]) {
      this.world.clock.after(this.#random.float() * 30, () => {
        this.#step(other, { type: 'suspect', id })
        this.#step(other, { type: 'unreachable', id })
      })
    }
  }

  /** Pauses a process. When it resumes it gets a request, followed by all queued inputs. */
  #pause(): void {
    const host = this.#random.below(2) === 0 ? this.leader() : this.#any()
    if (host === null || this.#paused.has(host)) return
    this.#count('pauses')
    this.#paused.set(host, [])
    this.world.clock.after(this.#random.float() * 4_000, () => {
      const backlog = this.#paused.get(host)!
      this.#paused.delete(host)
      if (host.alive) this.#submit(host, 'read', (context) => this.#read(host, context))
      for (const input of backlog) this.#step(host, input)
    })
  }

  #crash(host: RaftDriver | null): void {
    if (host === null) return
    this.#count('crashes')
    this.#down(host, this.#random.below(host.queue.length + 1))
    if (this.#random.below(2) === 0) this.#resetConnections(host.id)
    this.world.clock.after(this.#random.float() * (this.#random.below(2) === 0 ? 30 : 2_000), () => {
      if (!this.hosts.has(host.id)) this.#start(host.id)
    })
  }

  #down(host: RaftDriver, survivors: number): void {
    const before = host.disk.hardState
    host.crash(survivors)
    this.#checkDisk(host.id, before)
    this.hosts.delete(host.id)
    this.#reads.delete(host)
  }

  /** Partitions the network: into two halves, isolating one replica, or cutting some links in one direction. */
  #partition(): void {
    const { network } = this.world
    const names = [...this.disks.keys()].map((id) => `n${id}`)
    const kind = this.#random.below(4)
    const some = names.filter(() => this.#random.below(2) === 0)
    const leader = this.leader()
    if (kind === 0)
      network.partition(
        some,
        names.filter((name) => !some.includes(name)),
      )
    else if (kind === 1 && leader !== null) {
      network.partition(
        [`n${leader.id}`],
        names.filter((name) => name !== `n${leader.id}`),
      )
    } else for (const name of some) network.cut(names[this.#random.below(names.length)]!, name)
    this.world.clock.after(this.#random.float() * 4_000, () => network.heal())
  }

  #slowDisk(): void {
    const host = this.leader() ?? this.#any()
    const victim = this.#random.below(2) === 0 ? this.#any() : host
    if (victim === null) return
    this.#slow.add(victim.id)
    this.world.clock.after(this.#random.float() * 5_000, () => this.#slow.delete(victim.id))
  }

  /** Proposes a random change of up to three members. */
  #change(): void {
    const leader = this.leader()
    if (leader === null) return
    const types = ['add-voter', 'add-voter', 'add-learner', 'remove'] as const
    const members = new Map<ReplicaId, MemberChange>()
    for (let count = this.#random.below(4); count >= 0; count--) {
      const id = 1 + this.#random.below(this.disks.size)
      members.set(id, { type: types[this.#random.below(types.length)]!, id })
    }
    const joint = leader.node.status().config.outgoing.length > 0
    const change = {
      members: joint ? [] : [...members.values()],
      leave: this.#random.below(4) === 0 ? ('explicit' as const) : ('auto' as const),
    }
    this.#submit(leader, 'write', (context) => ({ type: 'change', change, data: Buffer.from(`${context}`), context }))
  }

  #transfer(): void {
    const leader = this.leader()
    if (leader === null) return
    const to = 1 + this.#random.below(this.disks.size)
    this.#step(leader, { type: 'transfer', to, context: ++this.#context })
  }

  #suspect(): void {
    const host = this.#any()
    if (host === null) return
    const id = 1 + this.#random.below(this.disks.size)
    const kind = this.#random.below(4)
    if (kind === 0) this.#step(host, { type: 'unreachable', id })
    else if (kind === 1) this.#step(host, { type: 'campaign' })
    else if (kind === 2) this.#step(host, { type: 'lease', held: this.#random.below(4) === 0 })
    else this.#step(host, { type: 'suspect', id: host.node.status().leader ?? id })
  }

  /** Sends requests to a presumed leader or to any replica, with occasional bursts and pauses. */
  #request(): void {
    const believers = [...this.hosts.values()].filter(({ node }) => node.status().role === 'leader')
    const host = believers[this.#random.below(believers.length + 1)] ?? this.#any()
    if (host === null) return
    if (this.#random.float() * 100 < this.#options.compactPercent)
      host.compactTo = host.app.index - this.#random.below(10)
    if (this.#random.below(3) === 0) this.#submit(host, 'read', (context) => this.#read(host, context))
    const { early = false } = this.#options
    for (let count = this.#random.below(4); count > 0; count--) {
      this.#submit(host, 'write', (context) => {
        return { type: 'propose', data: Buffer.from(`w${context}`), context, early: early && context % 2 === 0 }
      })
    }
  }

  #read(host: RaftDriver, context: number): Input {
    const others = this.#options.witnesses ? [...this.hosts.values()].filter((other) => other !== host) : []
    const other = others[context % others.length]
    return { type: 'read', context, witness: other && { replica: other.id, term: other.node.status().term } }
  }

  #submit(host: RaftDriver, kind: 'write' | 'read', input: (context: number) => Input): void {
    const context = ++this.#context
    this.#requests.set(context, { kind, floor: this.#floor })
    const request = input(context)
    if (!this.#calm && request.type === 'propose') this.#history.begin(context, 'write', `w${context}`)
    if (!this.#calm && request.type === 'read') this.#history.begin(context, 'read')
    this.#step(host, request)
  }

  #any(): RaftDriver | null {
    const all = [...this.hosts.values()]
    return all[this.#random.below(Math.max(1, all.length))] ?? null
  }

  #every(meanMs: number, work: () => void): void {
    if (meanMs === 0) return
    this.world.clock.after(this.#random.float() * meanMs * 2, () => {
      if (this.#calm) return
      work()
      this.#every(meanMs, work)
    })
  }

  #count(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1
  }
}

const STORM: Omit<RaftWorldOptions, 'seed' | 'limits'> = {
  voters: 5,
  spares: 2,
  lossPercent: 5,
  duplicatePercent: 5,
  delayMsMax: 50,
  crashMs: 1_500,
  partitionMs: 2_500,
  slowDiskMs: 4_000,
  lateReportPercent: 10,
  pauseMs: 3_000,
  lastWordsPercent: 3,
  diesYoungPercent: 5,
  changeMs: 1_200,
  transferMs: 3_000,
  suspectMs: 700,
  requestMs: 60,
  compactPercent: 3,
  piecesPercent: 50,
  coldPercent: 5,
}

/** Fault profiles that each stress one kind of fault, selected by the last digit of the seed. */
const FAULT_PROFILES: Record<number, Partial<RaftWorldOptions>> = {
  // Leaders crash before their entries are fully replicated (Raft paper, figure 8).
  1: {
    lossPercent: 10,
    delayMsMax: 40,
    diesYoungPercent: 80,
    crashMs: 0,
    pauseMs: 0,
    partitionMs: 0,
    slowDiskMs: 0,
    changeMs: 0,
    spares: 0,
    lastWordsPercent: 0,
  },
  // Replicas crash right after voting or acknowledging.
  2: { lastWordsPercent: 30, changeMs: 0, spares: 0, crashMs: 0 },
  // Frequent membership changes.
  3: { changeMs: 150, crashMs: 3_000, voters: 3, spares: 3 },
  // Disks stall, and their completions are stale.
  4: { early: true, coldPercent: 50, slowDiskMs: 400, lateReportPercent: 60, voters: 3, spares: 0, suspectMs: 200 },
  // Long idle periods, so that the group quiesces.
  5: { requestMs: 2_500, changeMs: 8_000, partitionMs: 6_000, crashMs: 5_000, suspectMs: 4_000, pauseMs: 0 },
  // Only network faults.
  6: {
    early: true,
    crashMs: 0,
    pauseMs: 0,
    slowDiskMs: 0,
    lastWordsPercent: 0,
    diesYoungPercent: 0,
    lossPercent: 20,
    delayMsMax: 300,
  },
  // Short logs, so that replicas that were offline need streamed snapshots.
  7: {
    compactPercent: 60,
    piecesPercent: 90,
    partitionMs: 400,
    lossPercent: 15,
    lastWordsPercent: 20,
    changeMs: 0,
    spares: 0,
  },
}

/** Derives the simulation options from the seed: a fault profile, 3, 5 or 7 voters, and small limits. */
export function optionsOf(seed: number): RaftWorldOptions {
  const weather = FAULT_PROFILES[seed % 10] ?? {}
  return {
    seed,
    ...STORM,
    voters: [3, 5, 7][seed % 3]!,
    ...weather,
    limits: {
      electionTicks: 5,
      heartbeatTicks: 1 + (seed % 2),
      suspectTicksMax: 3,
      quiesceTicks: 6 + (seed % 8),
      appendBytesMax: seed % 2 === 1 ? 1 : 150,
      inflightCountMax: 1 + (seed % 6),
      inflightBytesMax: 400,
      learnerAppendsPerAck: seed % 7 < 3 ? 3 : 1,
      uncommittedBytesMax: 2_000,
      committedBytesMax: 300,
      readsMax: 20,
    },
  }
}
