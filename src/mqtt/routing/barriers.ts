import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { HealthReason } from '../../cluster/health.ts'
import { topicMatches } from '../../domain/topic.ts'
import { TenantStates } from '../../tenant/index.ts'

const KINDS = ['restore', 'configuration'] as const

/** A temporary refusal of work that would miss data or definitions which are not in place yet. It is plain data. */
export interface Barrier {
  /** A `cluster` barrier takes the whole node out of service, and also ends the open connections. */
  kind: (typeof KINDS)[number] | 'cluster'
  /** The tenants that it applies to, or all but some. */
  tenants: readonly string[] | { except: readonly string[] }
  /** The topic filters of the publishes that it refuses, or null for every topic. */
  filters: readonly string[] | null
  /** Whether it also refuses new connections. */
  refusesClients: boolean
  /** The cause, as clients see it. It names nothing of another tenant. */
  cause: string
  /** What is refused, why, and what an operator can do. */
  notice: string
}

/** Maximum barriers that the node's health lists one by one. */
const NOTICES_MAX = 10

/**
 * The barriers of one process. Each source replaces its own list. The publish stage caches a topic's verdict with
 * {@link revision}, so the shortcut never calls this class.
 */
export class Barriers implements MetricSource {
  revision = 0
  /** A change of a tenant's state also changes the revision. */
  readonly states: TenantStates
  readonly #bySource = new Map<string, readonly Barrier[]>()
  #all: readonly Barrier[] = []
  #byTenant = new Map<string, Barrier[]>()
  #wide: { barrier: Barrier; except: ReadonlySet<string> }[] = []

  constructor(states = new TenantStates()) {
    this.states = states
    states.watch(() => this.revision++)
  }

  get isEmpty(): boolean {
    return this.#all.length === 0
  }

  set(source: string, barriers: readonly Barrier[]): void {
    if (JSON.stringify(barriers) === JSON.stringify(this.#bySource.get(source) ?? [])) return
    this.#bySource.set(source, barriers)
    this.revision++
    this.#all = [...this.#bySource.values()].flat()
    this.#byTenant = new Map()
    this.#wide = []
    for (const barrier of this.#all) {
      const { tenants } = barrier
      if ('except' in tenants) this.#wide.push({ barrier, except: new Set(tenants.except) })
      else for (const tenant of tenants) this.#byTenant.set(tenant, [...(this.#byTenant.get(tenant) ?? []), barrier])
    }
  }

  /** Returns a barrier that refuses publishes to this topic, or null. */
  ofTopic(tenant: string, topic: string): Barrier | null {
    if (this.isEmpty) return null
    return this.#of(tenant).find(({ filters }) => filters?.some((each) => topicMatches(each, topic)) ?? true) ?? null
  }

  /**
   * Returns a barrier that refuses the tenant's new connections, or null.
   * @param tenant null before authentication, when only a barrier for all tenants is known to apply
   */
  ofClient(tenant: string | null): Barrier | null {
    if (this.isEmpty) return null
    const barriers =
      tenant === null
        ? this.#wide.flatMap(({ barrier, except }) => (except.size === 0 ? barrier : []))
        : this.#of(tenant)
    return barriers.find(({ refusesClients }) => refusesClients) ?? null
  }

  health(): HealthReason[] {
    const reasons = this.#all.slice(0, NOTICES_MAX).map(({ kind, notice }) => ({ part: kind, message: notice }))
    const next = this.#all[NOTICES_MAX]
    if (next === undefined) return reasons
    const message = `${this.#all.length - NOTICES_MAX} more restores or definitions cause refusals`
    return [...reasons, { part: next.kind, message }]
  }

  collect(sink: MetricSink): void {
    const help =
      'Unfinished restores for which this node refuses work, and configured definitions that are not in effect'
    for (const kind of KINDS)
      sink.gauge('flockmq_barriers', help, this.#all.filter((each) => each.kind === kind).length, { kind })
  }

  #of(tenant: string): Barrier[] {
    const wide = this.#wide.flatMap(({ barrier, except }) => (except.has(tenant) ? [] : barrier))
    return wide.concat(this.#byTenant.get(tenant) ?? [])
  }
}
