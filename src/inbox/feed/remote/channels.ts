import { bytesCodec, CHANNEL, type Codec, type MessageChannel, type StreamChannel } from '../../../rpc/index.ts'

export interface FeedRequest {
  /** Of the stream: the letters that belong to it carry it too. */
  number: number
  /** The newest format of news that the asker reads. */
  format: number
}

/** Number u48 | format u8. Builds that know format 1 alone neither write nor read the last byte. */
const REQUEST: Codec<FeedRequest> = {
  bytes: () => 7,
  write: (target, offset, { number, format }) => void target.writeUInt8(format, target.writeUIntBE(number, offset, 6)),
  read: (source) => ({ number: source.readUIntBE(0, 6), format: source[6] ?? 1 }),
}

/** Opened by a node with sessions at each node that leads ranges of theirs. */
export const FEED: StreamChannel<FeedRequest, Uint8Array> = {
  ...{ type: 'stream', number: CHANNEL.inboxFeed, name: 'inbox-feed', kind: 'deliveries' },
  ...{ request: REQUEST, chunk: bytesCodec },
}

/** In order with {@link FEED}: a letter never comes before the stream that it names. */
export const WATCH: MessageChannel<Uint8Array> = {
  ...{ type: 'message', number: CHANNEL.inboxWatch, name: 'inbox-watch', kind: 'deliveries' },
  message: bytesCodec,
}
