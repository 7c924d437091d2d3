import { disconnectPacket } from '../codec.ts'
import { sleep, untilDone } from '../context.ts'
import type { Link, LinkSupervisor } from '../link.ts'

/** Maximum time in ms that the end of a benchmark waits for the broker to read or acknowledge the last packets. */
const closeMsMax = 2000

/**
 * The client connections of one benchmark run. The group limits the rate of new connections, and closes all connections
 * even if the run fails.
 */
export class LinkGroup implements LinkSupervisor {
  readonly #links = new Set<Link>()
  readonly #intervalMs: number
  #nextMs = 0
  #closed = false

  /** @param connectRate most new connections per second, or 0 for no limit */
  constructor(connectRate: number) {
    this.#intervalMs = connectRate === 0 ? 0 : 1000 / connectRate
  }

  /** The number of the benchmark's client connections that are open or being opened. */
  get size(): number {
    return this.#links.size
  }

  /** The bytes of unsent messages, summed over all connections. */
  get backlogBytes(): number {
    return this.#sum((link) => link.backlogBytes)
  }

  async admit(link: Link): Promise<void> {
    const now = performance.now()
    const due = Math.max(now, this.#nextMs)
    this.#nextMs = due + this.#intervalMs
    if (due - now >= 1) await sleep(due - now)
    if (this.#closed) throw new Error('The benchmark run has ended')
    this.#links.add(link)
  }

  release(link: Link): void {
    this.#links.delete(link)
  }

  /**
   * Waits until the broker has acknowledged the messages in flight. Otherwise the broker could store a message after
   * the benchmark's cleanup, and that message would be left behind.
   */
  async settle(): Promise<void> {
    const unacknowledged = () => this.#sum((link) => link.unacknowledged)
    await untilDone(() => unacknowledged() === 0, unacknowledged, closeMsMax)
  }

  /** Disconnects all of the benchmark's client connections, and rejects new ones. */
  async close(): Promise<void> {
    this.#closed = true
    const links = [...this.#links]
    await Promise.race([Promise.all(links.map((link) => link.close(disconnectPacket))), sleep(closeMsMax)])
    for (const link of links) void link.close()
  }

  #sum(valueOfLink: (link: Link) => number): number {
    let sum = 0
    for (const link of this.#links) sum += valueOfLink(link)
    return sum
  }
}
