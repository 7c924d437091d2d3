import { bytesCodec, CHANNEL, type Codec, type MessageChannel, type StreamChannel } from '../../../rpc/index.ts'

export interface FeedRequest {
  /**
   * The id of this stream of session queue updates. The requesting node repeats it in each request to watch a queue, to
   * select the stream that carries the updates.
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
 * The RPC stream that carries session queue updates from a range leader to the nodes of the connected clients. Each
 * such node opens one stream per leading node.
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
 * The RPC channel for requests to watch a session's queue on another node, and for forwarded QoS 0 messages. It is
 * ordered with the stream of queue updates ({@link FEED}), so a request never arrives before that stream is open.
 */
export const WATCH: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.inboxWatch,
  name: 'inbox-watch',
  kind: 'deliveries',
  message: bytesCodec,
}
