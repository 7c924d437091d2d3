/**
 * Keeps an MQTT 5 client's messages in order when one of its publishes fails.
 *
 * The broker refuses a failed publish with a negative acknowledgement, but cannot tell whether the client received it.
 * If it was lost, the client retransmits the publish. The retransmission could then be routed after later publishes on
 * the same topic. Two rules prevent that:
 *
 * 1. When a publish fails, later publishes on its topic fail too, until the negative acknowledgement is sent.
 *    This is enough for clean sessions, which never retransmit.
 * 2. A persistent MQTT 5 session stores the refused packet id before a later publish on the topic is routed.
 *    Any node then refuses a retransmission with that id.
 *
 * A refusal is forgotten once the client has evidently received it, which bounds the number kept. Any of these is
 * proof:
 *
 * - The client reuses the packet id.
 * - The client sends as many further publishes as Receive Maximum allows.
 * - The client reconnects and does not retransmit the publish.
 */
import { BrokerError } from '../../base/errors.ts'

/**
 * Stores, in a client's persistent session, the packet ids of the publishes that the broker refused with a negative
 * acknowledgement. Both methods resolve when the change is committed.
 */
export interface RefusalStore {
  add(packetId: number): Promise<unknown>
  remove(packetId: number): Promise<unknown>
}

interface Refusal {
  readonly packetId: number
  readonly topic: string
  readonly error: Error
  /** The sequence number of the refused publish among all publishes of its connection. */
  readonly position: number
  /**
   * True while later publishes on the same topic must be refused too, so that they cannot overtake this refused
   * publish. That lasts until the negative acknowledgement is sent. A publish that is refused only for this reason does
   * not block others.
   */
  blocksNew: boolean
  /**
   * True once a write of this refused publish's packet id to the persistent session has started. The id must then be
   * deleted from the session when the refusal is forgotten.
   */
  written: boolean
}

/** The memory of a refusal with its error, without its topic. */
const REFUSAL_BYTES = 500

export class RefusedPublishes {
  /** The memory of the refusals. */
  bytes = 0
  readonly #store: RefusalStore | null
  readonly #receiveMaximum: number
  /**
   * The publishes that the broker refused on this connection and has not yet forgotten. Keyed by packet id, oldest
   * first.
   */
  readonly #all = new Map<number, Refusal>()
  /**
   * The refused publishes that the client may still retransmit, by topic. Later publishes on the same topic must not
   * overtake them.
   */
  readonly #blocking = new Map<string, Set<Refusal>>()
  /**
   * Packet ids of the publishes that the broker refused on the client's earlier connections. An id is removed when the
   * client retransmits that publish.
   */
  readonly #inherited = new Set<number>()
  /**
   * Packet ids of publishes that the broker refused on an earlier connection and that the client has now retransmitted.
   * They are refused again, because later publishes on their topic may already have been routed.
   */
  readonly #retransmitted = new Set<number>()

  /**
   * @param store saves the packet ids of refused publishes in the client's persistent session. Null if the client never
   * retransmits a refused publish, so that nothing needs saving.
   */
  constructor(store: RefusalStore | null, receiveMaximum: number) {
    this.#store = store
    this.#receiveMaximum = receiveMaximum
  }

  /**
   * Called when a client resumes its session. Loads the packet ids of the publishes that the broker refused on earlier
   * connections, so that their retransmissions can be refused too.
   */
  inherit(packetIds: readonly number[]): void {
    for (const packetId of packetIds) this.#inherited.add(packetId)
  }

  /**
   * Call this for each incoming QoS 1 or 2 PUBLISH. It forgets those previously refused publishes that the client will
   * no longer retransmit, because they cannot disturb the message order any more.
   */
  read(packetId: number, topic: string, dup: boolean, position: number): void {
    this.#forgetReceived(packetId, dup, position)
    if (this.#store !== null || this.#blocksNew(topic)) return
    for (const refusal of this.#blocking.get(topic) ?? []) this.#forget(refusal)
  }

  /**
   * True if the broker refused an earlier publish with this packet id or topic, so that the new publish might break
   * message order. The caller must then call {@link store} and {@link errorFor} before routing it.
   */
  affects(packetId: number, topic: string): boolean {
    return this.#retransmitted.has(packetId) || this.#blocking.has(topic)
  }

  /**
   * Saves the packet ids of the publishes refused on `topic` in the persistent session, so that their retransmissions
   * cannot arrive out of order. The next publish on the topic must wait for the returned promise, which never rejects.
   * Returns null if there is nothing to save. If the write fails, publishes on the topic keep failing.
   */
  store(topic: string): Promise<void> | null {
    const store = this.#store
    const refusals = this.#blocking.get(topic)
    if (store === null || refusals === undefined || this.#blocksNew(topic)) return null
    const writes = [...refusals].map(async (refusal) => {
      refusal.written = true
      await store.add(refusal.packetId)
      this.#unblock(refusal)
    })
    // Repeat after the write, because the broker may have refused more publishes on this topic in the meantime. Their
    // packet ids must be saved too.
    return Promise.all(writes).then(() => this.store(topic) ?? undefined, ignore)
  }

  /**
   * Checks whether routing this publish would reorder the client's messages, because the broker refused an earlier one.
   * If so, returns the error to refuse it with. Otherwise returns null.
   */
  errorFor(packetId: number, topic: string, position: number): Error | null {
    if (this.#retransmitted.has(packetId)) {
      return new BrokerError('UNAVAILABLE', 'This publish was refused on an earlier connection; publish it again')
    }
    for (const refusal of this.#blocking.get(topic) ?? []) if (refusal.position < position) return refusal.error
    return null
  }

  failed(packetId: number, topic: string, position: number, error: Error): void {
    const written = this.#retransmitted.delete(packetId)
    // To keep messages in order, a failed publish makes later publishes on its topic fail too. Those follow-up failures
    // must not block the topic themselves. Otherwise a client that publishes steadily would never succeed again.
    const blocksNew = !written && this.errorFor(packetId, topic, position) !== error
    const refusal: Refusal = { packetId, topic, error, position, blocksNew, written }
    const earlier = this.#all.get(packetId)
    if (earlier !== undefined) this.#forget(earlier)
    this.#all.set(packetId, refusal)
    this.bytes += REFUSAL_BYTES + topic.length
    if (!written) this.#blocking.set(topic, (this.#blocking.get(topic) ?? new Set()).add(refusal))
  }

  /** Records that the PUBACK or PUBREC for this packet id has been written to the connection. */
  acknowledged(packetId: number): void {
    const refusal = this.#all.get(packetId)
    if (refusal !== undefined) refusal.blocksNew = false
  }

  #blocksNew(topic: string): boolean {
    for (const { blocksNew } of this.#blocking.get(topic) ?? []) if (blocksNew) return true
    return false
  }

  /**
   * Forgets the refused publishes that the client will not retransmit. An incoming PUBLISH can prove that the client
   * has received the refusal, for example by reusing the packet id.
   */
  #forgetReceived(packetId: number, dup: boolean, position: number): void {
    if (dup && this.#inherited.delete(packetId)) this.#retransmitted.add(packetId)
    else if (this.#retransmitted.delete(packetId)) this.#remove(packetId)
    if (!dup) {
      // A client sends all retransmissions before any new publish [MQTT-4.6.0-1]. This publish is new, so the packet
      // ids refused on earlier connections will not be retransmitted and can be forgotten.
      for (const id of this.#inherited) this.#remove(id)
      this.#inherited.clear()
    }
    const reused = this.#all.get(packetId)
    if (reused !== undefined && !reused.blocksNew) this.#forget(reused)
    for (const refusal of this.#all.values()) {
      if (refusal.blocksNew || position - refusal.position < this.#receiveMaximum) break
      this.#forget(refusal)
    }
  }

  #forget(refusal: Refusal): void {
    if (this.#all.delete(refusal.packetId)) this.bytes -= REFUSAL_BYTES + refusal.topic.length
    this.#unblock(refusal)
    if (refusal.written) this.#remove(refusal.packetId)
  }

  #unblock(refusal: Refusal): void {
    const refusals = this.#blocking.get(refusal.topic)
    if (refusals?.delete(refusal) && refusals.size === 0) this.#blocking.delete(refusal.topic)
  }

  /**
   * Removes the packet id of a refused publish from the stored session. If the write fails, the session's next
   * connection inherits the id and removes it.
   */
  #remove(packetId: number): void {
    this.#store?.remove(packetId).catch(ignore)
  }
}

function ignore(): void {}
