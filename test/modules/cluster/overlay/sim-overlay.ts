import type { OverlayOptions, Write } from '../../../../src/cluster/overlay/core/index.ts'
import { Overlay } from '../../../../src/cluster/overlay/index.ts'
import type { Metadata } from '../../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { SimCluster, type SimClusterOptions, type SimHost } from '../underlay/sim-cluster.ts'

export interface SimOverlayOptions extends SimClusterOptions {
  overlay?: Partial<OverlayOptions>
}

/** Runs the real overlay and underlay drivers in the simulated world. */
export class SimOverlay {
  readonly cluster: SimCluster
  readonly hosts: OverlayHost[]
  readonly options: SimOverlayOptions

  constructor(options: SimOverlayOptions) {
    this.options = options
    this.cluster = new SimCluster({ ...options, start: false })
    this.hosts = this.cluster.hosts.map((host) => new OverlayHost(this, host))
    if (options.start) for (const host of this.hosts) host.start()
  }

  get up(): OverlayHost[] {
    return this.hosts.filter((host) => host.up)
  }

  /** True if every node's entries match what their owners wrote, and all hint maps are equal. */
  get settled(): boolean {
    return this.problem === null
  }

  /** Describes the first difference between the views, or is null if there is none. */
  get problem(): string | null {
    const [first] = this.up
    const truth = this.up.flatMap((host) => host.truthLines).sort()
    for (const host of this.up) {
      const { id } = host
      if (!host.host.seesAll) return `${id} does not see everybody`
      const problem =
        difference(`${id} beside the truth`, host.entryLines, truth) ??
        difference(`hints of ${id} beside ${first!.id}`, host.hintLines, first!.hintLines) ??
        difference(
          `${id} events compared with its state:`,
          host.mirrorLines,
          [...host.entryLines, ...host.hintLines].sort(),
        ) ??
        host.misfit
      if (problem !== null) return problem
    }
    return null
  }

  /** True if all running nodes have this value for the hint. */
  allHint(key: string, value: string | null): boolean {
    return this.up.every((host) => host.hint(key) === value)
  }

  sum(counter: (host: OverlayHost) => number): number {
    return this.hosts.reduce((sum, host) => sum + counter(host), 0)
  }
}

export class OverlayHost {
  readonly host: SimHost
  readonly overlay: SimOverlay
  /** Undefined before the node's first start. */
  driver!: Overlay
  /** The entries that the current process has written. */
  readonly truth = new Map<string, string>()
  /** The state rebuilt from the events that the current process has emitted. */
  readonly mirror = new Map<string, string>()
  /** The first event that was inconsistent with the earlier ones. */
  misfit: string | null = null
  /** The error of this node's wall clock. */
  clockErrorMs = 0

  constructor(overlay: SimOverlay, host: SimHost) {
    this.overlay = overlay
    this.host = host
  }

  get id(): NodeId {
    return this.host.id
  }

  get up(): boolean {
    return this.host.up
  }

  start(): void {
    this.truth.clear()
    this.mirror.clear()
    this.host.start()
    const clock = this.host.clock()
    this.driver = new Overlay({
      underlay: this.host.loop,
      clock: { ...clock, now: () => clock.now() + this.clockErrorMs },
      random: this.overlay.cluster.world.random,
      options: this.overlay.options.overlay ?? {},
    })
    this.driver.keys.watch('', (event) => {
      const key = `k ${event.key} ${event.host}`
      if (event.type === 'set') this.mirror.set(key, text(event.value))
      else this.#mirrorDelete(key)
    })
    this.driver.hints.watch('', (event) => {
      if (event.type === 'set') this.mirror.set(`h ${event.key}`, text(event.value))
      else this.#mirrorDelete(`h ${event.key}`)
    })
    for (const agent of AGENTS) {
      this.driver.agent(agent).watch((event) => {
        if (event.type === 'left') return this.#mirrorDelete(`a ${agent} ${event.host}`)
        const key = `a ${agent} ${event.member.host}`
        if (this.mirror.has(key) !== (event.type === 'changed')) this.misfit ??= `${event.type} of ${key} does not fit`
        this.mirror.set(key, valueIn(event.member.metadata))
      })
    }
  }

  crash(): void {
    this.host.crash()
  }

  /** Returns the value of the metric `flockmq_overlay_NAME_total`, or 0 before the node's first start. */
  counter(name: 'resets' | 'payloads_sent' | 'payload_sent_bytes'): number {
    if (this.driver === undefined) return 0
    const counters = new Map<string, number>()
    this.driver.collect({ counter: (metric, _, value) => counters.set(metric, value), gauge() {}, histogram() {} })
    const value = counters.get(`flockmq_overlay_${name}_total`)
    if (value === undefined) throw new Error(`The overlay has no counter ${name}`)
    return value
  }

  write(write: Write): void {
    const { keys, hints } = this.driver
    switch (write.type) {
      case 'join':
        this.truth.set(`a ${write.agent} ${this.id}`, text(write.metadata))
        return this.driver.agent(write.agent).join(new Map([['value', text(write.metadata)]]))
      case 'leave':
        this.truth.delete(`a ${write.agent} ${this.id}`)
        return this.driver.agent(write.agent).leave()
      case 'set':
        this.truth.set(`k ${write.key} ${this.id}`, text(write.value))
        return keys.set(write.key, write.value)
      case 'delete':
        this.truth.delete(`k ${write.key} ${this.id}`)
        return keys.delete(write.key)
      case 'set-hint':
        return hints.set(write.key, write.value, write.ttlMs)
      case 'delete-hint':
        return hints.delete(write.key)
    }
  }

  join(agent: string, metadata: string): void {
    this.write({ type: 'join', agent, metadata: bytes(metadata) })
  }

  set(key: string, value: string): void {
    this.write({ type: 'set', key, value: bytes(value) })
  }

  setHint(key: string, value: string, ttlMs = 3_600_000): void {
    this.write({ type: 'set-hint', key, value: bytes(value), ttlMs })
  }

  hint(key: string): string | null {
    const value = this.driver.hints.get(key)
    return value === null ? null : text(value)
  }

  get truthLines(): string[] {
    return lines(this.truth)
  }

  get entryLines(): string[] {
    return lines(this.#entries())
  }

  get hintLines(): string[] {
    return lines(new Map(this.driver.hints.entries('').map(({ key, value }) => [`h ${key}`, text(value)])))
  }

  get mirrorLines(): string[] {
    return lines(this.mirror)
  }

  /** True if this node holds any entry of the other. */
  knows(id: NodeId): boolean {
    return [...this.#entries().keys()].some((key) => key.endsWith(` ${id}`))
  }

  #entries(): Map<string, string> {
    const entries = new Map<string, string>()
    for (const { host, key, value } of this.driver.keys.entries('')) entries.set(`k ${key} ${host}`, text(value))
    for (const agent of AGENTS) {
      for (const { host, metadata } of this.driver.agent(agent).members())
        entries.set(`a ${agent} ${host}`, valueIn(metadata))
    }
    return entries
  }

  #mirrorDelete(key: string): void {
    if (!this.mirror.delete(key)) this.misfit ??= `the deletion of ${key} does not fit`
  }
}

/** The agent names that the simulations use. */
export const AGENTS = ['mqtt', 'dist', 'inbox']

function valueIn(metadata: Metadata): string {
  return metadata.get('value')!
}

function lines(map: ReadonlyMap<string, string>): string[] {
  return [...map].map(([key, value]) => `${key}=${value.slice(0, 40)}`).sort()
}

/** Describes the difference between two sorted lists, or returns null if they are equal. */
function difference(what: string, a: readonly string[], b: readonly string[]): string | null {
  if (a.join('\n') === b.join('\n')) return null
  const more = a.filter((line) => !b.includes(line))
  const less = b.filter((line) => !a.includes(line))
  return `${what}: more ${more.join(', ')}; less ${less.join(', ')}`
}

export function bytes(value: string): Uint8Array {
  return new Uint8Array(Buffer.from(value))
}

export function text(value: Uint8Array): string {
  return Buffer.from(value).toString()
}
