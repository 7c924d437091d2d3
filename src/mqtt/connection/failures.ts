import type { Published } from '../routing/waiter.ts'
import type { Connection } from './connection.ts'
import { RecentFailures } from './recent-failures.ts'

/** A little longer than {@link RecentFailures} looks back. */
const HOLD_MS = 1_100

/**
 * The publishes of a connection that failed, and those that fail because they came behind one.
 *
 * Where the client cannot be told of the latter at once, because earlier answers are missing, it is not read on until it was told,
 * and had time to hear it. What it publishes then neither goes before them, nor fails in its turn, and so on without end.
 */
export class Failures {
  readonly #connection: Connection
  readonly #recent = new RecentFailures()
  /** Packet ids of those that came behind one, and whose client is yet to be told. */
  readonly #behind = new Set<number>()
  #holds = false

  constructor(connection: Connection) {
    this.#connection = connection
  }

  failed(packetId: number, topic: string | null, error: Error): void {
    this.#recent.failed(packetId, topic, error, this.#nowMs)
  }

  /** Why a publish may not go on: one before it failed, which its client may send again. */
  before(topic: string, packetId: number): Error | null {
    const error = this.#recent.of(topic, this.#nowMs)
    return error !== null && this.#recent.heard(packetId) ? this.#recent.of(topic, this.#nowMs) : error
  }

  /** Fails one that came behind another one. */
  refuse(packetId: number, settle: Published, error: Error): void {
    this.#behind.add(packetId)
    settle(error, 0)
    if (this.#holds || this.#behind.size === 0 || this.#connection.session.state === 'closed') return
    this.#holds = true
    this.#connection.block()
  }

  /** The client is told, in its turn. */
  told(packetId: number): void {
    this.#recent.told(packetId, this.#nowMs)
    if (!this.#behind.delete(packetId) || !this.#holds || this.#behind.size > 0) return
    this.#connection.front.clock.after(HOLD_MS, () => {
      if (!this.#holds || this.#behind.size > 0) return
      this.#holds = false
      this.#connection.unblock()
    })
  }

  get #nowMs(): number {
    return this.#connection.front.clock.monotonic()
  }
}
