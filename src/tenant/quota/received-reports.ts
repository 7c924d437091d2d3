import type { TenantId } from '../../domain/ids.ts'
import { HEARTBEAT_MS } from './report-sender.ts'
import type { TotalName } from './resources.ts'
import { type NumberedUsage, type Report, type ResourceUsage, updateUsage } from './usage-messages.ts'

/** A live node that has sent no usage message for this long is assumed to use an equal share of each rate. */
const STALE_MS = 3 * HEARTBEAT_MS

interface NodeReport {
  atMs: number
  readonly tenants: Map<string, ResourceUsage>
  /** The series that has arrived without a gap, if any, and the number of its next message. */
  series: string | null
  next: number
  /** While a full report is arriving, the tenants that it has listed so far. */
  listed: Set<string> | null
}

/**
 * The usage that the other nodes have reported. Each entry counts as soon as it arrives. A tenant that a full report
 * omits is dropped only when that report is complete.
 */
export class ReceivedReports {
  readonly #nodes = new Map<string, NodeReport>()
  readonly #changed: (tenant: TenantId) => void

  /** @param changed called for each tenant whose reported usage has changed */
  constructor(changed: (tenant: TenantId) => void) {
    this.#changed = changed
  }

  /** Returns false if an earlier message is missing, so that the node must send a full report. */
  receive(node: string, { series, sequence, complete, report }: NumberedUsage, nowMs: number): boolean {
    const known = this.#touch(node, nowMs)
    if (sequence === 0) {
      known.series = series
      known.listed = new Set()
    } else if (series !== known.series || sequence !== known.next) {
      known.series = null
      known.listed = null
    }
    known.next = sequence + 1
    this.#apply(known, report)
    if (complete) this.#complete(known)
    return known.series !== null
  }

  has(node: string): boolean {
    return this.#nodes.has(node)
  }

  sum(tenant: TenantId, name: TotalName): number {
    let sum = 0
    for (const { tenants } of this.#nodes.values()) sum += tenants.get(tenant)?.[name] ?? 0
    return sum
  }

  /** Returns the usage of those of `nodes` that have reported recently. */
  fresh(nodes: readonly string[], nowMs: number): ReadonlyMap<string, ResourceUsage>[] {
    return nodes.flatMap((node) => {
      const known = this.#nodes.get(node)
      return known !== undefined && nowMs - known.atMs < STALE_MS ? [known.tenants] : []
    })
  }

  /** Returns the nodes that have reported recently, including those that serve no clients. */
  reporting(nowMs: number): string[] {
    return [...this.#nodes].flatMap(([node, { atMs }]) => (nowMs - atMs < STALE_MS ? [node] : []))
  }

  drop(node: string): void {
    const tenants = this.#nodes.get(node)?.tenants.keys() ?? []
    this.#nodes.delete(node)
    for (const tenant of tenants) this.#changed(tenant as TenantId)
  }

  /**
   * Drops the outdated reports of nodes that store data but serve no clients. When such a node fails, other nodes take
   * over its ranges and report the same data. Keeping its report would count that data twice.
   */
  dropStale(serving: readonly string[], nowMs: number): void {
    for (const [node, { atMs }] of this.#nodes) if (nowMs - atMs >= STALE_MS && !serving.includes(node)) this.drop(node)
  }

  #touch(node: string, nowMs: number): NodeReport {
    const known = this.#nodes.get(node) ?? { atMs: nowMs, tenants: new Map(), series: null, next: 0, listed: null }
    known.atMs = nowMs
    this.#nodes.set(node, known)
    return known
  }

  #apply({ tenants, listed }: NodeReport, report: Report): void {
    for (const [tenant, usage] of Object.entries(report)) {
      listed?.add(tenant)
      if (updateUsage(tenants, tenant, usage)) this.#changed(tenant as TenantId)
    }
  }

  #complete(known: NodeReport): void {
    const { tenants, listed } = known
    if (listed === null) return
    known.listed = null
    for (const tenant of tenants.keys()) {
      if (!listed.has(tenant) && tenants.delete(tenant)) this.#changed(tenant as TenantId)
    }
  }
}
