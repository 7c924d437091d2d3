import type { TenantSettings } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from './connection.ts'
import { Allowance } from './token-bucket.ts'

type PaceSettings = Pick<TenantSettings, 'publishesPerSecondMax' | 'publishRatePolicy' | 'readBytesPerSecondMax'>

/** Between two events about one connection. */
const TELL_MS = 60_000

/**
 * Keeps one client to the rates of its tenant: it is read more slowly, so that nothing is lost, or is told to go. Made
 * only where there is a limit. The hot path asks nothing of it: it says after how many packets it wants to be asked.
 */
export class Pace {
  readonly #connection: Connection
  readonly #settings: PaceSettings
  readonly #publishes: Allowance | null
  readonly #bytes: Allowance | null
  #toldAtMs = Number.NEGATIVE_INFINITY

  constructor(connection: Connection, settings: PaceSettings) {
    const nowMs = connection.front.clock.monotonic()
    const allow = (perSecond: number) => (perSecond === 0 ? null : new Allowance(perSecond, nowMs))
    this.#connection = connection
    this.#settings = settings
    this.#publishes = allow(settings.publishesPerSecondMax)
    this.#bytes = allow(settings.readBytesPerSecondMax)
  }

  /** So many publishes were handled; returns how many more may be, Infinity = any number. */
  published(count: number): number {
    if (this.#publishes === null) return Number.POSITIVE_INFINITY
    this.#publishes.spend(count)
    return Math.floor(this.#publishes.left(this.#connection.front.clock.monotonic()))
  }

  /** A PUBLISH has come that is too early. True: its client is gone; false: it is not read until there is room. */
  exceeded(): boolean {
    const { publishesPerSecondMax: limit, publishRatePolicy } = this.#settings
    this.#tell('publishesPerSecondMax', limit)
    if (publishRatePolicy === 'disconnect' && this.#connection.version === 5) {
      this.#connection.fail(REASON.MESSAGE_RATE_TOO_HIGH, `More than ${limit} publishes a second`)
      return true
    }
    this.#pause(this.#publishes!.waitMs)
    return false
  }

  /** Bytes were read, and all packets in them handled. */
  read(bytes: number): void {
    if (this.#bytes === null) return
    this.#bytes.spend(bytes)
    if (this.#bytes.left(this.#connection.front.clock.monotonic()) >= 1) return
    this.#tell('readBytesPerSecondMax', this.#bytes.perSecond)
    this.#pause(this.#bytes.waitMs)
  }

  #pause(ms: number): void {
    const connection = this.#connection
    connection.block()
    connection.front.clock.after(ms, () => connection.unblock())
  }

  #tell(resource: string, limit: number): void {
    const { front, tenant, clientId } = this.#connection
    const nowMs = front.clock.monotonic()
    if (nowMs - this.#toldAtMs < TELL_MS) return
    this.#toldAtMs = nowMs
    front.events.report('tenant.quota', tenant, clientId, REASON.MESSAGE_RATE_TOO_HIGH, { resource, limit })
  }
}
