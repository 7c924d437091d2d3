import { nextMultiple } from '../../base/time/next-multiple.ts'
import { PART_TENANTS, type Report, type ResourceUsage, type UsageMessage, updateUsage } from './usage-messages.ts'

/** Carries usage messages to the other nodes. It keeps their order, but may lose some. */
export interface QuotaExchange {
  readonly incarnation: number
  send(node: string, message: UsageMessage): void
}

/** Without changes, an empty message is sent at this interval. It shows that the node is alive, and reveals a loss. */
export const HEARTBEAT_MS = 1_000
/** Minimum interval between full reports to one node. */
const RESEND_MS = 250

interface Series {
  readonly id: string
  readonly beganMs: number
  sent: number
  isBroken: boolean
}

/** Sends this node's usage to each other node: first all of it, and then only what changes. */
export class ReportSender {
  readonly #exchange: QuotaExchange
  readonly #reported = new Map<string, ResourceUsage>()
  /** The nodes that get reports. The series is null until a node has been sent its first one. */
  #nodes = new Map<string, Series | null>()
  #seriesCount = 0
  #heartbeatAtMs = 0

  constructor(exchange: QuotaExchange) {
    this.#exchange = exchange
  }

  setNodes(nodes: readonly string[]): void {
    if (nodes.some((node) => !this.#nodes.has(node))) this.#heartbeatAtMs = 0
    this.#nodes = new Map(nodes.map((node) => [node, this.#nodes.get(node) ?? null]))
  }

  /** Schedules a full report for a node that has requested one, unless the request has crossed such a report. */
  resend(node: string, id: string | null, nowMs: number): void {
    const series = this.#nodes.get(node)
    if (series && (id === null ? nowMs - series.beganMs >= RESEND_MS : id === series.id)) series.isBroken = true
  }

  /** Sends those entries of `usage` that differ from what was reported, and any full report or heartbeat that is due. */
  send(usage: readonly (readonly [string, ResourceUsage])[], nowMs: number): void {
    const changes = usage.filter(([tenant, amounts]) => updateUsage(this.#reported, tenant, amounts))
    if (this.#nodes.size === 0) return
    const isHeartbeatDue = nowMs >= this.#heartbeatAtMs
    this.#heartbeatAtMs = nextMultiple(nowMs, HEARTBEAT_MS)
    this.#sendSeries(changes.length > 0 || isHeartbeatDue ? split(changes) : [], nowMs)
  }

  #sendSeries(changes: readonly Report[], nowMs: number): void {
    let full: Report[] | undefined
    for (const [node, current] of this.#nodes) {
      const begins = current === null || (current.isBroken && nowMs - current.beganMs >= RESEND_MS)
      const series = begins ? this.#beginSeries(node, nowMs) : current
      const parts = begins ? (full ??= split([...this.#reported])) : changes
      for (const [index, report] of parts.entries()) {
        const complete = !begins || index === parts.length - 1
        this.#exchange.send(node, { series: series.id, sequence: series.sent++, complete, report })
      }
    }
  }

  #beginSeries(node: string, nowMs: number): Series {
    const id = `${this.#exchange.incarnation}.${++this.#seriesCount}`
    const series = { id, beganMs: nowMs, sent: 0, isBroken: false }
    this.#nodes.set(node, series)
    return series
  }
}

/** Returns at least one part. */
function split(entries: readonly (readonly [string, ResourceUsage])[]): Report[] {
  const length = Math.max(1, Math.ceil(entries.length / PART_TENANTS))
  return Array.from({ length }, (_, part) =>
    Object.fromEntries(entries.slice(part * PART_TENANTS, (part + 1) * PART_TENANTS)),
  )
}
