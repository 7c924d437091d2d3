/**
 * Counts each tenant's traffic in this process for its bill. Unlike the metrics, it keeps any number of tenants apart.
 *
 * Hot path: consecutive messages of one tenant need no lookup (bench: `pairs`).
 */
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { packetBytes } from '../routing/publication.ts'

/** What a tenant has used in one interval. */
export class Tally {
  messagesIn = 0
  bytesIn = 0
  messagesOut = 0
  bytesOut = 0
  /** The sum of the connections' durations from the start of the interval until `untilMs`. */
  connectedMs = 0
  untilMs: number
  connections: number

  constructor(fromMs: number, connections: number) {
    this.untilMs = fromMs
    this.connections = connections
  }

  advance(nowMs: number): void {
    this.connectedMs += this.connections * Math.max(0, nowMs - this.untilMs)
    this.untilMs = nowMs
  }
}

/** It has tallies only for the tenants that had a message, a connect or a disconnect. */
export interface MeteredInterval {
  fromMs: number
  toMs: number
  tallies: Map<TenantId, Tally>
}

export class TrafficMeter {
  readonly #now: () => number
  readonly #connections = new Map<TenantId, number>()
  #tallies = new Map<TenantId, Tally>()
  #fromMs: number
  #lastTenant: TenantId | null = null
  #last = new Tally(0, 0)

  constructor(now: () => number) {
    this.#now = now
    this.#fromMs = now()
  }

  get hasConnections(): boolean {
    return this.#connections.size > 0
  }

  received(tenant: TenantId, count: number, bytes: number): void {
    const tally = this.#tallyOf(tenant)
    tally.messagesIn += count
    tally.bytesIn += bytes
  }

  sent(tenant: TenantId, count: number, bytes: number): void {
    const tally = this.#tallyOf(tenant)
    tally.messagesOut += count
    tally.bytesOut += bytes
  }

  /** Counts a message that leaves by another protocol than MQTT. */
  sentMessage(tenant: TenantId, message: Message): void {
    this.sent(tenant, 1, packetBytes(message))
  }

  addConnections(tenant: TenantId, change: 1 | -1): void {
    const tally = this.#tallyOf(tenant)
    tally.advance(this.#now())
    tally.connections += change
    if (tally.connections === 0) this.#connections.delete(tenant)
    else this.#connections.set(tenant, tally.connections)
  }

  /** Ends the interval and starts the next. */
  take(): MeteredInterval {
    const interval = { fromMs: this.#fromMs, toMs: this.#now(), tallies: this.#tallies }
    for (const tally of this.#tallies.values()) tally.advance(interval.toMs)
    this.#tallies = new Map()
    this.#fromMs = interval.toMs
    this.#lastTenant = null
    return interval
  }

  /** Ends the interval for one tenant only. */
  takeTenant(tenant: TenantId): MeteredInterval {
    const tally = this.#tallies.get(tenant)
    const toMs = this.#now()
    const connections = this.#connections.get(tenant)
    tally?.advance(toMs)
    if (connections === undefined) this.#tallies.delete(tenant)
    else this.#tallies.set(tenant, new Tally(toMs, connections))
    this.#lastTenant = null
    return { fromMs: this.#fromMs, toMs, tallies: new Map(tally && [[tenant, tally]]) }
  }

  #tallyOf(tenant: TenantId): Tally {
    if (tenant === this.#lastTenant) return this.#last
    let tally = this.#tallies.get(tenant)
    if (tally === undefined) {
      tally = new Tally(this.#fromMs, this.#connections.get(tenant) ?? 0)
      this.#tallies.set(tenant, tally)
    }
    this.#lastTenant = tenant
    this.#last = tally
    return tally
  }
}
