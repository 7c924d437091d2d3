import type { Clock } from '../../base/time/clock.ts'
import { BatchWriter, HEADER_BYTES } from './batch-writer.ts'
import type { PeerSender } from './peer-sender.ts'

/**
 * Maximum time to wait for another node to confirm that forwarded messages have arrived, unless it is declared dead
 * first.
 */
const ARRIVE_MS_MAX = 5_000
/** How often to check whether a congested RPC link has sent its queued messages. */
const POLL_MS = 20

export interface FlushBarrierPorts {
  /** Returns the message senders, one per peer node, that still have forwarded messages in flight. */
  activeSenders(): PeerSender[]
  /**
   * Sends an RPC request to a node, on the same ordered link as the batches of forwarded messages. The response
   * therefore proves that all earlier batches have arrived.
   */
  request(node: string, batch: Uint8Array, deadlineMs: number, onResponse: () => void): void
  /** Schedules {@link FlushBarrier.flush} for the end of this event loop turn. */
  pending(): void
  clock: Clock
}

/**
 * Waits until all messages forwarded to other nodes so far have arrived. It sends each node an empty batch, to which
 * the node responds after handling all earlier batches. Only one round of these requests runs at a time. Callers that
 * arrive during a round share the next one.
 */
export class FlushBarrier {
  readonly #ports: FlushBarrierPorts
  readonly #emptyBatch: Uint8Array
  #awaited: (() => void)[] = []
  readonly #awaitedAt: { sender: PeerSender; done: () => void }[] = []
  #inFlight = false

  /**
   * @param incarnation the number that identifies this run of the node. It is sent with each request that asks another
   * node to confirm the arrival of forwarded messages.
   */
  constructor(incarnation: number, ports: FlushBarrierPorts) {
    this.#ports = ports
    this.#emptyBatch = Uint8Array.from(new BatchWriter(incarnation, HEADER_BYTES).take())
  }

  await(done: () => void): void {
    if (this.#ports.activeSenders().length === 0) return done()
    this.#awaited.push(done)
    this.#ports.pending()
  }

  /** Like {@link await} for one node. It joins no round, so a third node that has stalled does not delay it. */
  awaitAt(node: string, done: () => void): void {
    const sender = this.#ports.activeSenders().find((each) => each.node === node)
    if (sender === undefined) return done()
    this.#awaitedAt.push({ sender, done })
    this.#ports.pending()
  }

  /**
   * Asks the other nodes to confirm that the messages forwarded to them have arrived. Call it after this event loop
   * turn's message batches were written to the RPC links.
   */
  flush(): void {
    if (this.#awaitedAt.length > 0) {
      const untilMs = this.#ports.clock.monotonic() + ARRIVE_MS_MAX
      for (const { sender, done } of this.#awaitedAt.splice(0)) this.#confirm(sender, untilMs, done)
    }
    if (this.#inFlight || this.#awaited.length === 0) return
    const awaited = this.#awaited
    this.#awaited = []
    this.#inFlight = true
    const nodes = this.#ports.activeSenders()
    let left = nodes.length
    const arrived = () => {
      if (--left > 0) return
      this.#inFlight = false
      if (this.#awaited.length > 0) this.#ports.pending()
      for (const done of awaited) done()
    }
    if (left === 0) return arrived()
    const untilMs = this.#ports.clock.monotonic() + ARRIVE_MS_MAX
    for (const node of nodes) this.#confirm(node, untilMs, arrived)
  }

  #confirm(sender: PeerSender, untilMs: number, arrived: () => void): void {
    const { clock, request } = this.#ports
    const leftMs = untilMs - clock.monotonic()
    if (leftMs <= 0 || sender.state !== 'joined') return arrived()
    // If forwarded messages are still queued for the other node, wait until they have been sent. The request that asks
    // the node to confirm their arrival must not overtake them.
    if (sender.busy) clock.after(POLL_MS, () => this.#confirm(sender, untilMs, arrived))
    else request(sender.node, this.#emptyBatch, leftMs, arrived)
  }
}
