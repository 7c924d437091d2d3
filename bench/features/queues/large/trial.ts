/** The phases of `large-queues` at one size. */
import { rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Latency } from '../../../../src/loadgen/spec.ts'
import { request } from '../../../harness/api.ts'
import { runFlockmq } from '../../../harness/brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../../../harness/brokers/index.ts'
import { LocalCluster } from '../../../harness/brokers/local-cluster.ts'
import { occupiedBytes, untilFree } from '../../../harness/brokers/space.ts'
import { latencyOf, Probe, type Second } from '../../../harness/clients/probe.ts'
import { count, formatNumber } from '../../../harness/report.ts'
import { until } from '../../../harness/until.ts'
import { QueueLoad } from '../load.ts'
import { describePhase, measurePhase, type PhaseResult, type Verdict } from './meter.ts'

/**
 * The phases after the fill. In this order, the disk holds at most three replicas of the data and the backup, and one
 * drain checks the messages that have passed through all other phases.
 */
export const PHASES = ['copy', 'restart', 'rest', 'backup', 'delete', 'restore', 'drain'] as const
export type Phase = (typeof PHASES)[number]
export const BEFORE_RESTORE = 'publish newer messages'

export interface TrialOptions {
  messages: number
  queues: number
  payload: number
  members: number
  phases: readonly Phase[]
  /** The seconds for which the killed node stays down. */
  down: number
  /** The seconds for which no range may change. */
  rest: number
  /** Whether `delete` waits until the space is free. */
  awaitsSpace: boolean
  set: string[]
  nodeOption: string[]
  checkout?: string
}

export const NODES = 3
const CLIENTS = { run: 'large', gateways: 20, inFlight: 100, draining: 64, version: 4, window: 0 } as const
/** While a node is copied or restarted, the gateways continue at this share of the fill's rate. */
const LIVE_SHARE = 0.1
const LIVE_TICK_MS = 20
const POLL_MS = 500
/** No requirement limits these waits, so they only end a trial that hangs. */
const CATCH_UP_MS_MAX = 45 * 60_000
const REST_MS_MAX = 20 * 60_000
const COUNT_MS_MAX = 5 * 60_000
/** Publishers count as stopped by a longer wait for a PUBACK. It includes the election after a node is killed. */
const PUBACK_MS_MAX = 5_000
/** The messages that the queues get between the backup and the restore, as a share of the backup's. */
const NEWER_SHARE = 0.01
/** A replica counts as caught up if it lacks at most this many log entries. */
const LAG_MAX = 50
const FIRST_MESSAGE_MS_MAX = 2_000
const BYSTANDER_SECONDS = 5
/** The nodes and the drain share the machine's cores with the bystander, which alone delays it by several time slices. */
const BYSTANDER = { addedP99MsMax: 100, rateShareMin: 0.95 }

export class Trial {
  readonly #options: TrialOptions
  readonly #print: (text: string) => void
  readonly #directory = temporaryDirectory('large')
  readonly #file = join(this.#directory, 'large.backup')
  readonly #results: PhaseResult[] = []
  readonly #shownLogs = new Set<string>()
  #cluster!: LocalCluster
  #load!: QueueLoad
  /** The messages that the queues must hold, including those after the fill. */
  #messages: number
  #livePerSecond = 0
  #isBackupMissing = false

  private constructor(options: TrialOptions, print: (text: string) => void) {
    this.#options = options
    this.#print = print
    this.#messages = options.messages
  }

  /** Prints each phase's result when it ends. A failed fill ends the trial, and a failed backup leaves the queues to the drain. */
  static async run(options: TrialOptions, print: (text: string) => void): Promise<PhaseResult[]> {
    const { messages, payload, queues, phases } = options
    print(`${count(messages)} messages of ${payload} bytes in ${count(queues)} ${queues === 1 ? 'queue' : 'queues'}`)
    const trial = new Trial(options, print)
    await trial.#start()
    try {
      const isFilled = await trial.#fill()
      for (const phase of PHASES) if (isFilled && phases.includes(phase)) await trial.#run(phase)
      return trial.#results
    } finally {
      await trial.#stop()
      removeDirectory(trial.#directory)
      print('')
    }
  }

  /** The clients use the first two nodes, because the third is killed. */
  async #start(): Promise<void> {
    const { set, nodeOption, checkout } = this.#options
    this.#cluster = await LocalCluster.start({
      nodes: NODES,
      set,
      nodeOptions: nodeOption,
      checkout,
      msMax: CATCH_UP_MS_MAX,
    })
    const addresses = this.#cluster.nodes.slice(0, -1).map(({ target: { host, port } }) => ({ host, port }))
    this.#load = new QueueLoad(addresses, { ...this.#options, ...CLIENTS, messages: this.#messages })
  }

  async #stop(): Promise<void> {
    await this.#load.closeGateways()
    await this.#cluster.stop()
  }

  async #run(phase: Phase): Promise<unknown> {
    switch (phase) {
      case 'copy':
        return await this.#besideGateways(phase, () => this.#replaceNode())
      case 'restart':
        return await this.#besideGateways(phase, (result) => this.#restartNode(result))
      case 'rest':
        return await this.#besideGateways(phase, (result) => this.#untilBalancersRest(result))
      case 'backup':
        this.#isBackupMissing = (await this.#measure(phase, (result) => this.#backUp(result))).failure !== null
        return
      case 'delete':
        return this.#isBackupMissing || (await this.#measure(phase, (result) => this.#delete(result)))
      case 'restore':
        if (this.#isBackupMissing) return
        await this.#measure(BEFORE_RESTORE, (result) => this.#publishNewer(result))
        return await this.#measure(phase, (result) => this.#restore(result))
      case 'drain':
        return await this.#drainBesideBystander()
    }
  }

  async #measure(name: string, run: (result: PhaseResult) => Promise<unknown>, done?: () => number) {
    const cluster = this.#cluster
    const result = await measurePhase({
      name,
      cluster,
      directory: this.#directory,
      messages: this.#messages,
      run,
      done,
    })
    for (const { name, child } of cluster.nodes) {
      const lines = child.output().split('\n')
      const fresh = lines.filter((line) => / (WARN|ERROR|FATAL) /.test(line) && !this.#shownLogs.has(line))
      for (const line of fresh) this.#shownLogs.add(line)
      result.notes.push(...fresh.map((line) => `${name}: ${line}`))
    }
    this.#print(describePhase(result))
    this.#results.push(result)
    return result
  }

  async #fill(): Promise<boolean> {
    const load = this.#load
    await load.prepare()
    const fill = () => {
      load.publishUpTo(this.#messages)
      return load.untilAcknowledged()
    }
    const { failure, seconds } = await this.#measure('fill', fill, () => load.acknowledged)
    this.#livePerSecond = (LIVE_SHARE * this.#messages) / seconds
    return failure === null
  }

  #besideGateways(name: string, work: (result: PhaseResult) => Promise<void>): Promise<unknown> {
    const load = this.#load
    const before = { messages: this.#messages, ms: performance.now() }
    let waitMsMax = 0
    const ticker = setInterval(() => {
      waitMsMax = Math.max(waitMsMax, ((this.#messages - load.acknowledged) * 1_000) / this.#livePerSecond)
      this.#messages = before.messages + Math.floor(((performance.now() - before.ms) * this.#livePerSecond) / 1_000)
      load.publishUpTo(this.#messages)
    }, LIVE_TICK_MS)
    const run = async (result: PhaseResult) => {
      const failedBefore = await this.#failedSnapshots()
      await work(result)
      clearInterval(ticker)
      await load.untilAcknowledged()
      const published = `${count(this.#messages - before.messages)} messages, ${count(this.#livePerSecond)} a second`
      result.notes.push(`published meanwhile: ${published}`)
      result.verdicts.push({
        requirement: `${name}: the publishers' longest wait`,
        result: `${formatNumber(waitMsMax)} ms`,
        isMet: waitMsMax <= PUBACK_MS_MAX,
      })
      result.notes.push(`failed snapshots: ${(await this.#failedSnapshots()) - failedBefore}`)
    }
    return this.#measure(name, run).finally(() => clearInterval(ticker))
  }

  #failedSnapshots(): Promise<number> {
    return this.#cluster.metric('flockmq_store_snapshots_total', 'failed', this.#cluster.nodes.slice(0, -1))
  }

  /** The new node takes the place of a lost one, so that the disk never holds four replicas. */
  async #replaceNode(): Promise<void> {
    const cluster = this.#cluster
    const lost = cluster.nodes.at(-1)!
    await cluster.replace(lost)
    // The request is refused until the lost node's ranges have new leaders.
    await until(`${lost.name} is being decommissioned`, async () => {
      const response = await request(cluster.api, `/api/v1/decommission/${lost.name}`, { yes: true })
      await response.text()
      return response.ok
    })
    await this.#untilCaughtUp()
  }

  async #restartNode({ notes }: PhaseResult): Promise<void> {
    const cluster = this.#cluster
    const node = cluster.nodes.at(-1)!
    await cluster.kill(node)
    await delay(this.#options.down * 1_000)
    const beganMs = performance.now()
    const seconds = () => formatNumber((performance.now() - beganMs) / 1_000)
    cluster.relaunch(node)
    await cluster.untilReady()
    const ready = seconds()
    await this.#untilCaughtUp()
    notes.push(`after its start, the node was ready in ${ready} s, and had caught up in ${seconds()} s`)
  }

  #untilCaughtUp(): Promise<void> {
    const { name } = this.#cluster.nodes.at(-1)!
    const isCaughtUp = async () => {
      await delay(POLL_MS)
      const ranges = await this.#cluster.ranges.list()
      return ranges.every(
        ({ voters, voterNodes, lag }) => voters === NODES && voterNodes.includes(name) && lag <= LAG_MAX,
      )
    }
    return until(`${name} has caught up in every range`, isCaughtUp, CATCH_UP_MS_MAX)
  }

  async #untilBalancersRest({ notes }: PhaseResult): Promise<void> {
    const cluster = this.#cluster
    let last = { layout: '', ms: 0, changes: -1 }
    const isAtRest = async () => {
      await delay(POLL_MS)
      const ranges = await cluster.ranges.list()
      const layout = JSON.stringify(ranges.map(({ id, end, leader, voterNodes }) => [id, end, leader, voterNodes]))
      if (layout !== last.layout) last = { layout, ms: performance.now(), changes: last.changes + 1 }
      if (performance.now() - last.ms < this.#options.rest * 1_000) return false
      const status = (await (await request(cluster.api, '/api/v1/status')).json()) as {
        balancing: { finished: boolean }
      }
      return status.balancing.finished
    }
    await until('the balancers are at rest', isAtRest, REST_MS_MAX)
    const ranges = (await cluster.ranges.list()).filter(({ service }) => service === 'inbox')
    notes.push(`changes of the ranges: ${last.changes}; inbox ranges: ${ranges.length}`)
  }

  async #backUp({ notes }: PhaseResult): Promise<void> {
    notes.push(await runFlockmq(['backup', this.#file, '--api', this.#cluster.api.url], this.#options.checkout))
    notes.push(`the file has ${formatNumber(statSync(this.#file).size / 1e9)} GB`)
  }

  async #delete({ notes }: PhaseResult): Promise<void> {
    const cluster = this.#cluster
    const sizes = async () => (await occupiedBytes(cluster)).map((bytes) => formatNumber(bytes / 1e6)).join(', ')
    notes.push(`before, the nodes had ${await sizes()} MB`)
    await this.#load.deleteSessions()
    if (!this.#options.awaitsSpace) return
    const isFree = await untilFree(cluster, 0, this.#messages * this.#options.payload)
    notes.push(`afterwards, they have ${await sizes()} MB`)
    if (!isFree) throw new Error('The space is not free')
  }

  /**
   * Gives the restore queues that hold messages. A restored session must then have exactly those of the backup, and a
   * group also the newer ones. After `delete`, every second session is created again, so that a restore of many meets
   * both cases. A deleted group is not: the restored messages would follow the newer ones, which the drain cannot check.
   */
  async #publishNewer({ notes }: PhaseResult): Promise<void> {
    const { members, phases } = this.#options
    if (phases.includes('delete')) {
      if (members > 0) return
      await this.#load.createSessions(2)
    }
    const published = this.#messages + Math.ceil(NEWER_SHARE * this.#messages)
    this.#load.publishUpTo(published)
    await this.#load.untilAcknowledged()
    notes.push(`published: ${count(published - this.#messages)} messages`)
    if (members > 0) this.#messages = published
  }

  async #restore({ notes }: PhaseResult): Promise<void> {
    const cluster = this.#cluster
    await this.#load.closeGateways()
    const command = ['restore', this.#file, '--api', cluster.api.url, '--on-conflict', 'replace']
    notes.push(await runFlockmq(command, this.#options.checkout))
    rmSync(this.#file)
    const queued = () => cluster.metric('flockmq_tenant_queued_messages', 'tenant="default"')
    const isComplete = async () => (await queued()) === this.#messages || (await delay(POLL_MS, false))
    await until('the queues are counted', isComplete, COUNT_MS_MAX).catch(async () => {
      throw new Error(`The queues have ${await queued()} of ${this.#messages} messages`)
    })
  }

  async #drain({ name, verdicts }: PhaseResult): Promise<void> {
    await this.#load.drain(this.#messages)
    const waitMs = this.#load.tally.firstMessageMsMax
    const requirement = `${name}: the longest wait for a first message`
    verdicts.push({ requirement, result: `${formatNumber(waitMs)} ms`, isMet: waitMs <= FIRST_MESSAGE_MS_MAX })
  }

  async #drainBesideBystander(): Promise<void> {
    const probe = await Probe.start(this.#cluster.nodes[0]!.target, { isPersistent: true })
    try {
      // The first seconds include V8's compilation.
      const before = (await probe.measure(2 + BYSTANDER_SECONDS)).slice(2)
      const run = async (result: PhaseResult) => {
        result.verdicts.push(...bystanderVerdicts(before, await probe.measureDuring(() => this.#drain(result))))
      }
      await this.#measure('drain', run, () => this.#load.tally.arrivals)
    } finally {
      await probe.stop()
    }
  }
}

function bystanderVerdicts(before: readonly Second[], during: readonly Second[]): Verdict[] {
  const [quiet, busy] = [latencyOf(before)!, latencyOf(during)!]
  const inMs = ({ p50, p99, max }: Latency) => [p50, p99, max].map((micros) => formatNumber(micros / 1_000)).join(' / ')
  // The last second is incomplete.
  const rateOf = (all: readonly Second[]) => {
    const whole = all.length > 1 ? all.slice(0, -1) : before
    return whole.reduce((sum, { micros }) => sum + micros.length, 0) / whole.length
  }
  return [
    {
      requirement: "drain: a bystander's p50 / p99 / maximum in ms",
      result: `${inMs(busy)}, before ${inMs(quiet)}`,
      isMet: busy.p99 - quiet.p99 <= BYSTANDER.addedP99MsMax * 1_000,
    },
    {
      requirement: "drain: a bystander's messages a second",
      result: `${count(rateOf(during))}, before ${count(rateOf(before))}`,
      isMet: rateOf(during) >= BYSTANDER.rateShareMin * rateOf(before),
    },
  ]
}
