import { nextMultiple } from '../../base/time/next-multiple.ts'
import { PART_TENANTS, type Report, type ResourceUsage, type UsageMessage, updateUsage } from './usage-messages.ts'

/** Carries usage messages to the other nodes. It keeps their order, but may lose some. */
export interface QuotaExchange {
  readonly incarnation: number
  /** Whether all nodes understand numbered messages. */
  isNumbered(): boolean
  send(node: string, message: UsageMessage): void
}

/** Without changes, an empty message is sent at this interval. It shows that the node is alive, and reveals a loss. */
export const HEARTBEAT_MS = 1_000
/** Minimum interval between full reports to one node. */
const RESEND_MS = 250
/** A node of 0.5.0 forgets all other tenants at the first part of a full report, so it gets far larger parts. */
const LEGACY_PART_TENANTS = 200 * PART_TENANTS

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
  /** The nodes that get reports. The series is null until a node has been sent a numbered one. */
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
    if (this.#exchange.isNumbered())
      this.#sendNumbered(changes.length > 0 || isHeartbeatDue ? split(changes, PART_TENANTS) : [], nowMs)
    // An older node cannot request a full report, so it gets one in place of each heartbeat.
    else if (isHeartbeatDue) this.#sendLegacy(split([...this.#reported], LEGACY_PART_TENANTS), true)
    else if (changes.length > 0) this.#sendLegacy(split(changes, LEGACY_PART_TENANTS), false)
  }

  #sendNumbered(changes: readonly Report[], nowMs: number): void {
    let full: Report[] | undefined
    for (const [node, current] of this.#nodes) {
      const begins = current === null || (current.isBroken && nowMs - current.beganMs >= RESEND_MS)
      const series = begins ? this.#beginSeries(node, nowMs) : current
      const parts = begins ? (full ??= split([...this.#reported], PART_TENANTS)) : changes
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

  #sendLegacy(parts: readonly Report[], isFull: boolean): void {
    for (const node of this.#nodes.keys()) {
      for (const [index, report] of parts.entries()) this.#exchange.send(node, { whole: isFull && index === 0, report })
    }
  }
}

/** Returns at least one part. */
function split(entries: readonly (readonly [string, ResourceUsage])[], size: number): Report[] {
  const length = Math.max(1, Math.ceil(entries.length / size))
  return Array.from({ length }, (_, part) => Object.fromEntries(entries.slice(part * size, (part + 1) * size)))
}
