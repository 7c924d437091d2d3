import type { HostId } from '../../base/ids.ts'
import { CHANNEL, type Codec, type MessageChannel, type Peers } from '../../rpc/index.ts'

/** A batch, by its stream, whose name is unique for ever, and by its sender's number for it. */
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
 * A request has one answer; so who also waits until a majority has received a batch is told by a message beside it, which
 * may come late or never: then the answer stands for both.
 */
export class Receipts {
  readonly #peers: Peers
  readonly #expected = new Map<number, { stream: string; received: () => void }>()
  #last = 0

  constructor(peers: Peers) {
    this.#peers = peers
    peers.handleMessages(RECEIVED, { received: (_from, receipt) => this.#take(receipt) })
  }

  /** Gives the batch its number. To be ended by {@link forget}. */
  expect(stream: string, received: () => void): number {
    this.#expected.set(++this.#last, { stream, received })
    return this.#last
  }

  /** The batch was answered. */
  forget(number: number): void {
    this.#expected.delete(number)
  }

  send(to: HostId, stream: string, number: number): void {
    this.#peers.send(to, RECEIVED, { stream, number })
  }

  #take({ stream, number }: Receipt): void {
    const expected = this.#expected.get(number)
    // A number of an earlier life of this node.
    if (expected?.stream !== stream) return
    this.#expected.delete(number)
    expected.received()
  }
}
