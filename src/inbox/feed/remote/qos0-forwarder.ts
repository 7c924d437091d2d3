import type { NodeId } from '../../../domain/ids.ts'
import { crossed, thresholds } from '../../../domain/thresholds.ts'
import type { Peers } from '../../../rpc/index.ts'
import { WATCH } from './channels.ts'
import { type ForwardedQos0, WatchRequestWriter } from './codec.ts'

/**
 * Forwards QoS 0 messages to the nodes that their subscribers are connected to, without retries. Messages for the same
 * node are buffered and sent together.
 */
export class Qos0Forwarder {
  readonly #peers: Peers
  readonly #refused: (messages: readonly ForwardedQos0[]) => void
  readonly #writers = new Map<NodeId, { writer: WatchRequestWriter; messages: ForwardedQos0[] }>()

  /**
   * @param refused called with the QoS 0 messages that are lost because the RPC connection to their destination node
   * did not accept them
   */
  constructor(peers: Peers, refused: (messages: readonly ForwardedQos0[]) => void) {
    this.#peers = peers
    this.#refused = refused
  }

  /** False while the link to the node is broken. */
  reaches(node: NodeId): boolean {
    return this.#peers.linkState(node, WATCH.kind) !== 'waiting'
  }

  send(node: NodeId, message: ForwardedQos0): void {
    // Drop the QoS 0 message if the connection to the destination node is down. If the message were buffered until the
    // reconnect, it could arrive after newer messages from the same publisher.
    if (!this.reaches(node)) return this.#refused([message])
    let own = this.#writers.get(node)
    if (own === undefined) this.#writers.set(node, (own = { writer: new WatchRequestWriter(), messages: [] }))
    own.writer.write(0, message)
    own.messages.push(message)
    if (own.writer.length < thresholds.qos0BatchBytes) return
    crossed('qos0BatchBytes')
    this.#flush(node)
  }

  /** Hands all buffered QoS 0 messages to the RPC links to their destination nodes. */
  flush(): void {
    for (const node of this.#writers.keys()) this.#flush(node)
  }

  #flush(node: NodeId): void {
    const { writer, messages } = this.#writers.get(node)!
    this.#writers.delete(node)
    if (this.#peers.send(node, WATCH, writer.finish()) !== 'accepted') this.#refused(messages)
  }
}
