import type { Clock } from '../../base/clock.ts'
import { BatchWriter, HEADER_BYTES } from './batch-writer.ts'
import type { NodeBroker } from './peer-sender.ts'

/** A node that is neither heard nor held for dead is waited for so long. */
const ARRIVE_MS_MAX = 5_000
/** How often it is looked whether the link has taken what waits before it. */
const LOOK_MS = 20

export interface ArrivalPorts {
  /** Nodes that something is under way to. */
  underWay(): NodeBroker[]
  /** In the order of the batches that were sent to the node. */
  request(node: string, batch: Uint8Array, deadlineMs: number, answered: () => void): void
  /** {@link Arrivals.flush} is due at the end of this turn. */
  pending(): void
  clock: Clock
}

/**
 * Knows when what was sent to other nodes has arrived: each is asked for nothing at all, by a batch without messages, and
 * answers when it has dealt with the batches before it. Those who want to know while a question is under way share the next.
 */
export class Arrivals {
  readonly #ports: ArrivalPorts
  readonly #question: Uint8Array
  #awaited: (() => void)[] = []
  #asking = false

  /** @param run of this process */
  constructor(run: number, ports: ArrivalPorts) {
    this.#ports = ports
    this.#question = Uint8Array.from(new BatchWriter(run, HEADER_BYTES).take())
  }

  await(done: () => void): void {
    if (this.#ports.underWay().length === 0) return done()
    this.#awaited.push(done)
    this.#ports.pending()
  }

  /** After the batches of the turn were handed to the links. */
  flush(): void {
    if (this.#asking || this.#awaited.length === 0) return
    const awaited = this.#awaited
    this.#awaited = []
    this.#asking = true
    const nodes = this.#ports.underWay()
    let left = nodes.length
    const arrived = () => {
      if (--left > 0) return
      this.#asking = false
      if (this.#awaited.length > 0) this.#ports.pending()
      for (const done of awaited) done()
    }
    if (left === 0) return arrived()
    const untilMs = this.#ports.clock.monotonic() + ARRIVE_MS_MAX
    for (const node of nodes) this.#ask(node, untilMs, arrived)
  }

  #ask(broker: NodeBroker, untilMs: number, arrived: () => void): void {
    const { clock, request } = this.#ports
    const leftMs = untilMs - clock.monotonic()
    if (leftMs <= 0 || broker.state !== 'joined') return arrived()
    // What the link has no room for yet must go before.
    if (broker.busy) clock.after(LOOK_MS, () => this.#ask(broker, untilMs, arrived))
    else request(broker.node, this.#question, leftMs, arrived)
  }
}
