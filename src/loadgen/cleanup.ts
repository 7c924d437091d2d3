/** Cleans up after a benchmark run, by removing the persistent sessions and retained messages that it created. */
import { disconnectPacket, encodePublish } from './codec.ts'
import { type Context, forEachBounded, nodeOptions, untilDone } from './context.ts'
import { Link, type LinkOptions } from './link.ts'

/** Most retained messages that are being cleared at a time. */
const clearsInFlightMax = 256
const stallMs = 5000

/** The numbers of sessions and retained messages that {@link cleanUp} failed to remove, and the first error. */
export interface Remaining {
  sessions: number
  retained: number
  error: unknown
}

/**
 * Removes the persistent sessions and retained messages that a benchmark run left behind. Call it after the run's
 * clients have disconnected. Returns null if everything was removed.
 */
export async function cleanUp(context: Context): Promise<Remaining | null> {
  const { sessions, retained } = context.leftovers
  const nodes = new Failover(nodeOptions(context))
  let sessionsLeft = 0
  await forEachBounded(sessions, async ({ clientId, node }) => {
    // Delete the persistent session by connecting with the same client id and a clean session, and then disconnecting.
    const removed = await nodes.attempt(node, async (options) => {
      const link = new Link({ ...options, clientId })
      await link.open()
      await link.close(disconnectPacket)
    })
    if (!removed) sessionsLeft++
  })
  const topics = retained.flat()
  const cleared =
    topics.length === 0 ||
    (await nodes.attempt(0, (options) => new Cleaner({ ...options, clientId: `${options.clientId}x` }).clear(topics)))
  if (sessionsLeft === 0 && cleared) return null
  return { sessions: sessionsLeft, retained: cleared ? 0 : topics.length, error: nodes.firstError }
}

/**
 * Runs the clean-up tasks of a benchmark, each on any broker node that works. A node that has failed once is not tried
 * again, so a dead node causes only one timeout.
 */
class Failover {
  firstError: unknown = null
  readonly #nodes: readonly LinkOptions[]
  readonly #failed = new Set<number>()

  constructor(nodes: readonly LinkOptions[]) {
    this.#nodes = nodes
  }

  /**
   * Runs `task` against one broker node after another, starting with `first`, until it succeeds. Returns false if it
   * succeeds on none.
   */
  async attempt(first: number, task: (options: LinkOptions) => Promise<void>): Promise<boolean> {
    for (let i = 0; i < this.#nodes.length; i++) {
      const node = (first + i) % this.#nodes.length
      if (this.#failed.has(node)) continue
      try {
        await task(this.#nodes[node]!)
        return true
      } catch (error) {
        this.firstError ??= error
        this.#failed.add(node)
      }
    }
    return false
  }
}

/** Clears retained messages by publishing empty payloads (MQTT 5.0, 3.3.1.3) at QoS 1. */
class Cleaner extends Link {
  #topics: readonly string[] = []
  #sent = 0
  #acked = 0
  #rejected = 0

  async clear(topics: readonly string[]): Promise<void> {
    await this.open()
    this.#topics = topics
    this.onChunkEnd()
    await untilDone(
      () => this.#acked >= topics.length,
      () => this.#acked,
      stallMs,
    )
    await this.close(disconnectPacket)
    const cleared = this.#acked - this.#rejected
    if (cleared < topics.length) throw new Error(`the broker cleared ${cleared} of ${topics.length} retained messages`)
  }

  override onAck(_type: number, _packetId: number, failed: boolean): void {
    this.#acked++
    if (failed) this.#rejected++
  }

  protected override onChunkEnd(): void {
    const { version } = this.options
    const end = Math.min(this.#topics.length, this.#acked + Math.min(clearsInFlightMax, this.receiveMaximum))
    for (; this.#sent < end; this.#sent++) {
      const topic = this.#topics[this.#sent]!
      const packet = encodePublish({ version, qos: 1, retain: true, topic, payload: new Uint8Array(0) })
      packet.writeUInt16BE((this.#sent % 65_535) + 1, packet.length - (version === 5 ? 3 : 2))
      this.append(packet, 0, packet.length)
    }
    this.flush()
  }
}
