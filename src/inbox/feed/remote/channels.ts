import { bytesCodec, CHANNEL, type Codec, type MessageChannel, type StreamChannel } from '../../../rpc/index.ts'

export interface FeedRequest {
  /**
   * The id of this stream of session queue updates. The requesting node repeats the id whenever it subscribes to a
   * queue, so that the updates are sent on this stream.
   */
  number: number
  /** The newest wire format version of queue updates that the requesting node can read. */
  format: number
}

/**
 * Encodes the request that opens a stream of session queue updates: the stream's id (u48), then the newest wire format
 * version that the requester can read (u8). Releases that know only version 1 neither write nor read that last byte.
 */
const REQUEST: Codec<FeedRequest> = {
  bytes: () => 7,
  write: (target, offset, { number, format }) => void target.writeUInt8(format, target.writeUIntBE(number, offset, 6)),
  read: (source) => ({ number: source.readUIntBE(0, 6), format: source[6] ?? 1 }),
}

/**
 * The RPC stream by which a node receives updates to the session queues of its connected clients. It opens one such
 * stream to each node that is the Raft leader for any of those queues.
 */
export const FEED: StreamChannel<FeedRequest, Uint8Array> = {
  type: 'stream',
  number: CHANNEL.inboxFeed,
  name: 'inbox-feed',
  kind: 'deliveries',
  request: REQUEST,
  chunk: bytesCodec,
}

/**
 * The RPC channel on which a node subscribes to the updates of a session's queue on another node. It also carries
 * forwarded QoS 0 messages.
 *
 * The updates come back on the stream {@link FEED}. Both use one ordered connection, so a request cannot overtake the
 * opening of that stream.
 */
export const WATCH: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.inboxWatch,
  name: 'inbox-watch',
  kind: 'deliveries',
  message: bytesCodec,
}
