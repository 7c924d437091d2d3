/** The nodes of `million`, as the harness controls and measures them. */
import { readFileSync } from 'node:fs'
import { request } from 'node:http'
import { json } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { rssMib } from '../../../src/loadgen/proc.ts'
import type { LocalCluster, LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { until } from '../../harness/until.ts'
import { Bystander } from './clients.ts'
import {
  type Control,
  controlPath,
  type FleetCounts,
  type FleetSpec,
  type LastReport,
  lastReportPath,
  type Peaks,
} from './spec.ts'

export interface SiteOptions {
  nodes: number
  sessions: number
  devices: number
  clean?: boolean
  keepAlive: number
  arriving: number
  /** The longest wait for anything, in seconds. */
  limit: number
  log(line: string): void
}

/** The result of one step. CPU time and counts are those of all nodes, and the other values those of the worst one. */
export interface Row {
  name: string
  /** The number of devices or sessions that the step concerns. */
  devices: number
  seconds: number
  cpuMicros: number
  stallMs: number
  busyMs: number
  collectionMs: number
  /** Null if the bystander could not stay connected, because the only node was stopped. */
  bystanderMs: number | null
  extraResidentMib: number
  extraHeapMib: number
  refusals: number
  disconnects: number
  leaderChanges: number
  /** Why the step failed, or null. */
  problem: string | null
}

const MIB = 2 ** 20
const POLL_MS = 100
const LOG_MS = 10_000

export class Site {
  readonly rows: Row[] = []
  readonly notes: string[] = []
  readonly cluster: LocalCluster
  readonly options: SiteOptions
  /** The reports of the processes that have exited during the current step. */
  readonly #exited: LastReport[] = []

  constructor(cluster: LocalCluster, options: SiteOptions) {
    this.cluster = cluster
    this.options = options
  }

  call<Method extends keyof Control>(
    { target }: LocalClusterNode,
    method: Method,
    ...[argument]: Parameters<Control[Method]>
  ): Promise<Awaited<ReturnType<Control[Method]>>> {
    return new Promise((resolve, reject) => {
      const to = { socketPath: controlPath(target.directory!), method: 'POST', agent: false }
      request(to, (response) => resolve(json(response) as never))
        .on('error', reject)
        .end(JSON.stringify({ method, argument }))
    })
  }

  /** Sends a request to the HTTP API, and returns the body of its response. */
  async api<Body>(method: string, path: string, body?: object): Promise<Body> {
    const content = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const response = await fetch(`${this.cluster.api.url}/api/v1${path}`, { method, ...content })
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`)
    return (await response.json()) as Body
  }

  /** The devices are divided evenly among the nodes. */
  fleetOf(node: LocalClusterNode): FleetSpec {
    const { devices, nodes, clean = false, keepAlive, arriving } = this.options
    const firstOf = (index: number) => Math.floor((devices * Math.min(index, nodes)) / nodes)
    const index = this.cluster.nodes.indexOf(node)
    const first = firstOf(index)
    return { first, count: firstOf(index + 1) - first, clean, keepAliveSeconds: keepAlive, arriving }
  }

  async count(name: keyof FleetCounts): Promise<number> {
    const all = await Promise.all(this.cluster.running.map((node) => this.call(node, 'counts')))
    return all.reduce((sum, counts) => sum + counts[name], 0)
  }

  /** Stops a node as an operator would. */
  async stopNode({ child, target }: LocalClusterNode): Promise<Peaks> {
    await child.stop(this.options.limit * 1000)
    const { exitCode } = child.process
    if (exitCode !== 0) throw new Error(`The node exited with ${exitCode}: ${child.output()}`)
    const report = JSON.parse(readFileSync(lastReportPath(target.directory!), 'utf8')) as LastReport
    this.#exited.push(report)
    return report.peaks
  }

  /** Waits until a number has reached its goal, and logs its progress. */
  async until(what: string, goal: number, read: () => Promise<number> | number, pollMs = POLL_MS): Promise<void> {
    let loggedMs = performance.now()
    let value = Number.NaN
    const isReached = async () => {
      value = await read()
      if (performance.now() > loggedMs + LOG_MS) {
        loggedMs = performance.now()
        this.options.log(`${what}: ${value}, waiting for ${goal}`)
      }
      return value === goal || delay(pollMs, false)
    }
    await until(what, isReached, this.options.limit * 1000).catch((error: Error) => {
      throw new Error(`${what}: ${value} instead of ${goal} (${error.message})`)
    })
  }

  /**
   * Runs a step and records its row. A failure is recorded too, and then thrown.
   * @param bystanderNode the node of the other tenant's client, or null for none
   */
  async measure(
    name: string,
    devices: number,
    step: () => Promise<unknown>,
    bystanderNode: LocalClusterNode | null = this.cluster.nodes[0]!,
  ): Promise<void> {
    const { cluster } = this
    const peaks = () => Promise.all(cluster.running.map((node) => this.call(node, 'peaks')))
    const bystander = bystanderNode && (await Bystander.start(bystanderNode.target))
    const before = await this.#totals()
    await peaks()
    const resident = () => cluster.nodes.map(({ child }) => rssMib(child.pid) ?? 0)
    const residentMib = resident()
    let extraResidentMib = 0
    const sample = () => {
      extraResidentMib = Math.max(extraResidentMib, ...resident().map((mib, i) => mib - residentMib[i]!))
    }
    const sampler = setInterval(sample, POLL_MS)
    const [beganMs, beganMicros] = [performance.now(), cluster.cpuMicros()]
    const problem = await step().then(
      () => null,
      (error: Error) => error.message,
    )
    const [seconds, cpuMicros] = [(performance.now() - beganMs) / 1000, cluster.cpuMicros() - beganMicros]
    clearInterval(sampler)
    sample()
    const other = await bystander?.stop()
    const [worst, after] = [await peaks(), await this.#totals()]
    const exited = this.#exited.splice(0)
    for (const { peaks, counts } of exited) {
      worst.push(peaks)
      after.refusals += counts.refusals
      after.disconnects += counts.disconnects
    }
    this.#record({
      name,
      devices,
      seconds,
      cpuMicros: exited.reduce((sum, report) => sum + report.cpuMicros, cpuMicros),
      stallMs: Math.max(...worst.map(({ stallMs }) => stallMs)),
      busyMs: Math.max(...worst.map(({ busyMs }) => busyMs)),
      collectionMs: Math.max(...worst.map(({ collectionMs }) => collectionMs)),
      bystanderMs: other?.longestMs ?? null,
      extraResidentMib,
      extraHeapMib: Math.max(...worst.map(({ extraHeapBytes }) => extraHeapBytes)) / MIB,
      refusals: after.refusals - before.refusals + (other?.refusals ?? 0),
      disconnects: after.disconnects - before.disconnects + (other?.disconnects ?? 0),
      leaderChanges: [...before.terms].reduce((sum, [range, term]) => sum + (after.terms.get(range) ?? term) - term, 0),
      problem,
    })
    if (problem !== null) throw new Error(`${name}: ${problem}`)
  }

  #record(row: Row): void {
    this.rows.push(row)
    this.options.log(JSON.stringify(row, (_key, value) => (typeof value === 'number' ? +value.toFixed(1) : value)))
  }

  /** Each new term of a range counts as a change of its leader. */
  async #totals(): Promise<{ refusals: number; disconnects: number; terms: Map<string, number> }> {
    const terms = new Map<string, number>()
    const pages = (await this.cluster.metricPages()).join('\n')
    for (const [, range, term] of pages.matchAll(/^flockmq_range_term\{(.*)\} (\d+)/gm))
      terms.set(range!, Math.max(terms.get(range!) ?? 0, Number(term)))
    return { refusals: await this.count('refusals'), disconnects: await this.count('disconnects'), terms }
  }
}
