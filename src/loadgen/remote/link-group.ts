import { disconnectPacket } from '../codec.ts'
import { sleep, untilDone } from '../context.ts'
import type { Link, LinkSupervisor } from '../link.ts'

/** How long closing waits for a broker that does not read or does not acknowledge. */
const closeMsMax = 2000

/** The connections of one run. It paces new ones, and closes all of them however the run ends. */
export class LinkGroup implements LinkSupervisor {
  readonly #links = new Set<Link>()
  readonly #intervalMs: number
  #nextMs = 0
  #closed = false

  /** @param connectRate most new connections per second, or 0 for no limit */
  constructor(connectRate: number) {
    this.#intervalMs = connectRate === 0 ? 0 : 1000 / connectRate
  }

  /** The number of links that are connected or connecting. */
  get size(): number {
    return this.#links.size
  }

  /** The memory that unsent messages take. */
  get backlogBytes(): number {
    return this.#sum((link) => link.backlogBytes)
  }

  async admit(link: Link): Promise<void> {
    const now = performance.now()
    const due = Math.max(now, this.#nextMs)
    this.#nextMs = due + this.#intervalMs
    if (due - now >= 1) await sleep(due - now)
    if (this.#closed) throw new Error('The run has ended')
    this.#links.add(link)
  }

  release(link: Link): void {
    this.#links.delete(link)
  }

  /** Waits for the acknowledgements of the messages in flight, so that none is stored after the cleanup. */
  async settle(): Promise<void> {
    const unacknowledged = () => this.#sum((link) => link.unacknowledged)
    await untilDone(() => unacknowledged() === 0, unacknowledged, closeMsMax)
  }

  /** Disconnects every link, and rejects further ones. */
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
