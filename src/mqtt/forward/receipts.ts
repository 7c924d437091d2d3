import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import type { DeliveryReceipts } from '../routing/clean/remote-route.ts'
import { BatchWriter, HEADER_BYTES } from './batch-writer.ts'

export const RECEIPT_MS_MAX = THRESHOLD_DEFAULTS.receiptMsMax

export interface ReceiptPorts {
  /**
   * Whether messages to the node are being sent without delay. False if the node is gone, its link is broken, or the
   * link's buffer is full.
   */
  isFlowing(node: string): boolean
  /**
   * Sends a request to `node` on the same ordered connection as the forwarded publishes. Its response therefore proves
   * that all earlier publishes have arrived.
   */
  request(node: string, batch: Uint8Array, deadlineMs: number, onResponse: (error: Error | null) => void): void
  /**
   * Schedules {@link Receipts.flush}, which requests delivery receipts from other nodes, for the end of this event loop
   * turn.
   */
  pending(): void
}

/**
 * Delays a PUBACK until other nodes confirm that they have passed the forwarded message to their subscribers. Otherwise
 * the publisher's next message could take another path through the cluster and overtake this one.
 *
 * The confirmation is the response to an empty batch, sent after the messages on the same ordered connection. At most
 * one such batch goes to each node per event loop turn.
 *
 * A node that misses the deadline is not awaited until it responds in time again, so a stalled node delays publishers
 * only once.
 */
export class Receipts implements DeliveryReceipts {
  readonly #ports: ReceiptPorts
  readonly #emptyBatch: Uint8Array
  #waiting = new Map<string, ((error: null) => void)[]>()
  /**
   * The nodes that were too slow to confirm a batch of forwarded messages. The value is true while a probe request is
   * in flight to test whether that node has recovered.
   */
  readonly #lagging = new Map<string, boolean>()

  /** @param incarnation this node's incarnation */
  constructor(incarnation: number, ports: ReceiptPorts) {
    this.#ports = ports
    this.#emptyBatch = Uint8Array.from(new BatchWriter(incarnation, HEADER_BYTES).take())
  }

  wait(node: string, done: (error: null) => void): void {
    if (!this.#ports.isFlowing(node)) return done(null)
    if (this.#lagging.has(node)) {
      crossed('receiptMsMax')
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
   * Asks other nodes to confirm that they have delivered the messages forwarded to them. Call it after this event loop
   * turn's message batches were handed to the RPC links.
   */
  flush(): void {
    if (this.#waiting.size === 0) return
    const waiting = this.#waiting
    this.#waiting = new Map()
    for (const [node, callbacks] of waiting) {
      this.#ports.request(node, this.#emptyBatch, thresholds.receiptMsMax, (error) => {
        if (error !== null && !this.#lagging.has(node) && this.#ports.isFlowing(node)) {
          crossed('receiptMsMax')
          this.#lagging.set(node, false)
        }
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
    this.#ports.request(node, this.#emptyBatch, thresholds.receiptMsMax, (error) => {
      if (error === null) this.#lagging.delete(node)
      else if (this.#lagging.has(node)) this.#lagging.set(node, false)
    })
  }
}
