/** Cleans up after a benchmark run, by removing the persistent sessions and retained messages that it created. */
import { errorMessage } from '../base/errors.ts'
import { disconnectPacket, encodePublish } from './codec.ts'
import { forEachBounded, sleep, untilDone } from './context.ts'
import { Link, type LinkOptions } from './link.ts'
import { loopbackSource } from './source-address.ts'

/** Most retained messages that are being cleared at a time. */
const clearsInFlightMax = 256
/** Maximum time to wait for a free source port. A closed port stays in TIME_WAIT for a minute. */
const portWaitSecondsMax = 70
/** Client Identifier not valid, Bad User Name or Password, Not authorized, and Banned. */
const LOGIN_REFUSALS = [0x85, 0x86, 0x87, 0x8a]

class LoginRefusedError extends Error {}

/** The numbers of sessions and retained messages that {@link cleanUp} failed to remove, and the first error. */
export interface Remaining {
  sessions: number
  retained: number
  error: unknown
}

interface LeftoverSession extends Pick<LinkOptions, 'clientId' | 'username' | 'password'> {
  node: number
  /** The topics of the retained messages that this client clears itself. */
  retained?: readonly string[]
}

/**
 * Removes the persistent sessions and retained messages that a benchmark run left behind. Call it after the run's
 * clients have disconnected. Returns null if everything was removed.
 */
export async function cleanUp(
  brokers: readonly LinkOptions[],
  { sessions, retained }: { sessions: readonly LeftoverSession[]; retained: readonly (readonly string[])[] },
): Promise<Remaining | null> {
  const nodes = new Failover(brokers)
  let sessionsLeft = 0
  let retainedLeft = 0
  await forEachBounded(sessions, async ({ node, retained: own = [], ...identity }, i) => {
    // Delete the persistent session by connecting with the same client id and a clean session, and then disconnecting.
    const removed = await nodes.attempt(node, async (options) => {
      const localAddress = options.openStream ? undefined : loopbackSource(options.host, i)
      const link = new Cleaner({ ...options, ...identity, ...(localAddress === undefined ? {} : { localAddress }) })
      await link.clear(own)
    })
    if (removed) return
    sessionsLeft++
    retainedLeft += own.length
  })
  const topics = retained.flat()
  const cleared =
    topics.length === 0 ||
    (await nodes.attempt(0, (options) => new Cleaner({ ...options, clientId: `${options.clientId}x` }).clear(topics)))
  if (sessionsLeft === 0 && cleared) return null
  return { sessions: sessionsLeft, retained: retainedLeft + (cleared ? 0 : topics.length), error: nodes.firstError }
}

async function openWhenPortIsFree(link: Link): Promise<void> {
  for (let seconds = 0; ; seconds++) {
    try {
      return await link.open()
    } catch (error) {
      if (LOGIN_REFUSALS.includes(link.connackReason))
        throw new LoginRefusedError(errorMessage(error), { cause: error })
      if (seconds === portWaitSecondsMax || !String(error).includes('EADDRNOTAVAIL')) throw error
      await sleep(1000)
    }
  }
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
        // A refused login does not mean that the node will refuse other clients.
        if (!(error instanceof LoginRefusedError)) this.#failed.add(node)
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
    await openWhenPortIsFree(this)
    this.#topics = topics
    this.onChunkEnd()
    await untilDone(
      () => this.#acked >= topics.length,
      () => this.#acked,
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
      const packetId = (this.#sent % 65_535) + 1
      const packet = encodePublish({ version, qos: 1, retain: true, topic, payload: new Uint8Array(0), packetId })
      this.append(packet, 0, packet.length)
    }
    this.flush()
  }
}
