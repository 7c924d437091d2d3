import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Logger, silentLogger } from '../../../../../src/base/logging.ts'
import type { MetricSink } from '../../../../../src/base/metrics.ts'
import { systemClock, systemRandom } from '../../../../../src/base/time/clock.ts'
import type { UnderlayDriverOptions, UnderlayNotice } from '../../../../../src/cluster/underlay/index.ts'
import { UnderlayDriver } from '../../../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../../../src/domain/ids.ts'
import { freePorts } from '../../../../support/free-ports.ts'

/** Underlays on real loopback sockets, each with its own directory. */
export class RealCluster {
  readonly hosts: RealHost[] = []
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-underlay-'))

  /** Chooses the ports in advance, so that nodes can be each other's seeds before they start. */
  static async of(count: number, options: (ports: number[], i: number) => Partial<UnderlayDriverOptions> = () => ({})) {
    const cluster = new RealCluster()
    const ports = await freePorts(count)
    for (let i = 0; i < count; i++) cluster.add(i, { port: ports[i]!, ...options(ports, i) })
    return cluster
  }

  add(index: number, options: Partial<UnderlayDriverOptions>): RealHost {
    const host = new RealHost(index, join(this.#directory, `${index}.json`), options)
    this.hosts.push(host)
    return host
  }

  async start(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.start()))
  }

  /** True if all running nodes are in one cluster and see each other. */
  get whole(): boolean {
    const up = this.hosts.filter((host) => host.up)
    const ids = new Set(up.map((host) => host.node.cluster?.id ?? `none of ${host.id}`))
    return ids.size === 1 && up.every((host) => up.every((other) => other === host || host.sees(other) === 'alive'))
  }

  get founders(): RealHost[] {
    return this.hosts.filter((host) => host.noticesOf('formed').length > 0)
  }

  async end(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.stop()))
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

export class RealHost {
  id: NodeId
  node!: UnderlayDriver
  up = false
  readonly statePath: string
  readonly notices: UnderlayNotice[] = []
  readonly payloads: { from: NodeId; bytes: Uint8Array }[] = []
  readonly fatal: Error[] = []
  readonly lines: string[] = []
  options: Partial<UnderlayDriverOptions>
  /** Called with the driver before any listener is added. */
  before: (node: UnderlayDriver) => void = () => {}

  constructor(index: number, statePath: string, options: Partial<UnderlayDriverOptions>) {
    this.id = `h${index}` as NodeId
    this.statePath = statePath
    this.options = options
  }

  async start(): Promise<void> {
    this.node = new UnderlayDriver({
      clusterName: 'test',
      host: '127.0.0.1',
      port: 0,
      advertise: null,
      seeds: [],
      expect: 0,
      secrets: [],
      insecure: false,
      mutualTls: false,
      hostId: this.id,
      statePath: this.statePath,
      metadata: new Map(),
      userData: false,
      dissolve: async () => true,
      fatal: (error: Error) => this.fatal.push(error),
      log: this.#log(),
      clock: systemClock,
      random: systemRandom,
      swim: { leaveMs: 100 },
      ...this.options,
    })
    this.before(this.node)
    this.node.on((notice) => this.notices.push(notice))
    this.node.onPayload((from, bytes) => this.payloads.push({ from, bytes }))
    await this.node.start()
    this.up = true
  }

  async stop(how?: 'pause' | 'leave'): Promise<void> {
    if (!this.up) return
    this.up = false
    await this.node.stop(how)
  }

  /** Empties the node's disk, so that it starts with a new id. */
  wipe(): void {
    rmSync(this.statePath, { force: true })
    this.id = `${this.id}x` as NodeId
  }

  sees(other: RealHost): string {
    return this.node.member(other.id)?.state ?? 'unknown'
  }

  noticesOf(type: UnderlayNotice['type']): UnderlayNotice[] {
    return this.notices.filter((notice) => notice.type === type)
  }

  /** Returns the value of a metric. */
  metric(name: string, labels: Record<string, string> = {}): number | undefined {
    let found: number | undefined
    const take = (other: string, _help: string, value: number, of: Readonly<Record<string, string>> = {}) => {
      if (other === name && Object.entries(labels).every(([key, label]) => of[key] === label)) found = value
    }
    const sink: MetricSink = { counter: take, gauge: take, histogram: () => {} }
    this.node.collect(sink)
    return found
  }

  #log(): Logger {
    const keep = (_fields: object, line: string) => {
      this.lines.push(line)
    }
    return { ...silentLogger, info: keep, warn: keep, error: keep }
  }
}

/** Runs a test with a cluster and always stops it afterwards. */
export async function using(made: Promise<RealCluster>, run: (cluster: RealCluster) => Promise<void>): Promise<void> {
  const cluster = await made
  try {
    await run(cluster)
  } finally {
    await cluster.end()
  }
}

export const at = (port: number) => `127.0.0.1:${port}`
