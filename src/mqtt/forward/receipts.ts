import type { DeliveryReceipts } from '../routing/remote-route.ts'
import { BatchWriter, HEADER_BYTES } from './batch-writer.ts'

/** A node that takes longer than this to confirm a batch counts as lagging. */
const RECEIPT_MS_MAX = 500

export interface ReceiptPorts {
  /** False if the node is gone, its link is broken, or messages are queued behind a full link. */
  isFlowing(node: string): boolean
  /**
   * Sends an RPC request on the same ordered link as the message batches, so that its response proves that they have
   * arrived.
   */
  request(node: string, batch: Uint8Array, deadlineMs: number, onResponse: (error: Error | null) => void): void
  /** Schedules {@link Receipts.flush} for the end of this event loop turn. */
  pending(): void
}

/**
 * Confirms that a node has handed the messages sent to it to its subscribers. A PUBACK waits for this, so that a message
 * published after the PUBACK cannot overtake by taking another path through the cluster.
 *
 * One empty batch per node and event loop turn follows the messages on the same link, and its response is the receipt.
 * Publishers do not wait for a lagging node until it responds in time again, so a stalled node delays them only once.
 */
export class Receipts implements DeliveryReceipts {
  readonly #ports: ReceiptPorts
  readonly #emptyBatch: Uint8Array
  #waiting = new Map<string, ((error: null) => void)[]>()
  /** Lagging nodes, and whether a probe is in flight to them. */
  readonly #lagging = new Map<string, boolean>()

  /** @param incarnation this node's incarnation */
  constructor(incarnation: number, ports: ReceiptPorts) {
    this.#ports = ports
    this.#emptyBatch = Uint8Array.from(new BatchWriter(incarnation, HEADER_BYTES).take())
  }

  wait(node: string, done: (error: null) => void): void {
    if (!this.#ports.isFlowing(node)) return done(null)
    if (this.#lagging.has(node)) {
      if (!this.#lagging.get(node)) this.#probe(node)
      return done(null)
    }
    const waiting = this.#waiting.get(node)
    if (waiting !== undefined) waiting.push(done)
    else {
      this.#waiting.set(node, [done])
      this.#ports.pending()
    }
  }

  /**
   * Sends the delivery receipt requests. Call it after this event loop turn's message batches were handed to the links.
   */
  flush(): void {
    if (this.#waiting.size === 0) return
    const waiting = this.#waiting
    this.#waiting = new Map()
    for (const [node, callbacks] of waiting) {
      this.#ports.request(node, this.#emptyBatch, RECEIPT_MS_MAX, (error) => {
        if (error !== null && !this.#lagging.has(node) && this.#ports.isFlowing(node)) this.#lagging.set(node, false)
        for (const done of callbacks) done(null)
      })
    }
  }

  /** Drops the delivery receipt state of a node that is dead or has left. */
  forget(node: string): void {
    this.#lagging.delete(node)
  }

  #probe(node: string): void {
    this.#lagging.set(node, true)
    this.#ports.request(node, this.#emptyBatch, RECEIPT_MS_MAX, (error) => {
      if (error === null) this.#lagging.delete(node)
      else if (this.#lagging.has(node)) this.#lagging.set(node, false)
    })
  }
}
