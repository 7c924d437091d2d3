import type { ChannelOptions, MethodDefinition } from '@grpc/grpc-js'

/**
 * The size of the HTTP/2 flow control window. It is large enough that only the RPC link's own flow control limits a
 * sender. Unauthenticated peers cannot fill the window, because their data is consumed as it arrives.
 */
export const WINDOW_BYTES = 8 * 1024 * 1024

/** Maximum size of a gRPC message: one frame with its header, plus a margin. */
const PACKET_BYTES_MAX = 128 * 1024

const bytes = (value: Buffer) => value

export type BytesMethod = MethodDefinition<Buffer, Buffer>

/** Defines a gRPC method whose messages are passed as raw bytes. Its implementation does the protobuf encoding. */
export function bytesMethod(path: string, streams: { requestStream: boolean; responseStream: boolean }): BytesMethod {
  return {
    path,
    ...streams,
    requestSerialize: bytes,
    requestDeserialize: bytes,
    responseSerialize: bytes,
    responseDeserialize: bytes,
  }
}

export const CONNECT = bytesMethod('/flockmq.link.v1.Link/Connect', { requestStream: true, responseStream: true })

/** Options shared by the gRPC client and server. */
export const CHANNEL_OPTIONS: ChannelOptions = {
  'grpc.max_receive_message_length': PACKET_BYTES_MAX,
  'grpc.max_send_message_length': PACKET_BYTES_MAX,
  'grpc.enable_channelz': 0,
}
