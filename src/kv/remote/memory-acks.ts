import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL, type Codec, type MessageChannel, type Peers } from '../../rpc/index.ts'

/**
 * Identifies a batch of commands that a quorum has received in memory. `stream` is the globally unique id of the
 * sender's command queue, and `number` is the sender's number for the batch.
 */
interface Receipt {
  stream: string
  number: number
}

const NUMBER_BYTES = 6

export const RECEIPT: Codec<Receipt> = {
  bytes: ({ stream }) => NUMBER_BYTES + Buffer.byteLength(stream),
  write(target, offset, { stream, number }) {
    target.writeUIntBE(number, offset, NUMBER_BYTES)
    target.write(stream, offset + NUMBER_BYTES)
  },
  read: (source) => ({
    number: source.readUIntBE(0, NUMBER_BYTES),
    stream: source.toString('utf8', NUMBER_BYTES),
  }),
}

const RECEIVED: MessageChannel<Receipt> = {
  type: 'message',
  number: CHANNEL.received,
  name: 'received',
  kind: 'deliveries',
  message: RECEIPT,
}

/**
 * Tells the sender of a batch of commands early that a quorum has the batch in memory. This acknowledgement is a
 * separate message, because an RPC request can have only one response. If it is late or lost, the sender relies on the
 * final response instead.
 */
export class MemoryAcks {
  readonly #peers: Peers
  readonly #expected = new Map<number, { stream: string; received: () => void }>()
  #last = 0

  constructor(peers: Peers) {
    this.#peers = peers
    peers.handleMessages(RECEIVED, { received: (_from, receipt) => this.#take(receipt) })
  }

  /**
   * Calls `received` as soon as a quorum has a batch of commands in memory, before the batch is on disk. Returns an id
   * that the caller must pass to {@link forget} when the batch completes.
   */
  expect(stream: string, received: () => void): number {
    this.#expected.set(++this.#last, { stream, received })
    return this.#last
  }

  /** Stops waiting for the early acknowledgement of a batch of commands that has completed. */
  forget(number: number): void {
    this.#expected.delete(number)
  }

  send(to: NodeId, stream: string, number: number): void {
    this.#peers.send(to, RECEIVED, { stream, number })
  }

  #take({ stream, number }: Receipt): void {
    const expected = this.#expected.get(number)
    // Batch numbers restart when this node restarts, so also compare the id of the command stream. If it differs, the
    // acknowledgement is for a batch from before the restart, and is ignored.
    if (expected?.stream !== stream) return
    this.#expected.delete(number)
    expected.received()
  }
}
