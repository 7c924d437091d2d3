import type { LinkKind } from '../../contract.ts'

export interface LinkOptions {
  /**
   * Maximum size of a frame's body. A frame carries several RPC messages, and is sent as soon as the next message would
   * not fit into it.
   */
  frameBytesMax: number
  /**
   * The flow control window of an RPC link: how many bytes the peer is allowed to send ahead of what this node has
   * processed. It must hold at least two frames.
   */
  windowBytes: number
  /**
   * Size of an RPC link's send buffer, which holds frames until the peer acknowledges them. While it is full, new
   * messages are rejected.
   */
  bufferBytesMax: number
  /**
   * Maximum size of a message with its header. Messages larger than a frame are split. Must fit into the send buffer.
   */
  messageBytesMax: number
  /**
   * How long the acknowledgement of received RPC frames is delayed, so that it can be attached to an outgoing frame.
   * Sending it alone would cost as much as a message. The delay ends early once a quarter of the receive window has
   * arrived.
   */
  ackDelayMs: number
  /**
   * The same delay while only a few frames are unacknowledged. On an idle link, it lets the acknowledgement travel with
   * the next periodic exchange. Default: {@link ackDelayMs}.
   */
  idleAckDelayMs?: number
  /**
   * Pings and the acknowledgements of an idle link are postponed to a multiple of this many ms. The timers of all links
   * then fire together with the node's other periodic work (benchmark: `idle-nodes`). Default: not postponed.
   */
  idleStepMs?: number
  /** The node that opened the RPC connection sends a ping if it has received nothing for this long. */
  keepaliveMs: number
  /**
   * The connection counts as broken if nothing is received for this long. Must be at least twice {@link keepaliveMs}.
   */
  silenceMsMax: number
  /** Time limit for connecting, and for each round trip of the handshake, so that two busy nodes can complete it. */
  handshakeMsMax: number
  /** The delay before retry n is min * 2^(n-1), capped at the maximum and then randomly reduced by up to half. */
  backoffMsMin: number
  backoffMsMax: number
}

const COMMON: LinkOptions = {
  frameBytesMax: 64 * 1024,
  windowBytes: 4 * 1024 * 1024,
  bufferBytesMax: 32 * 1024 * 1024,
  // The largest MQTT packet (16 MiB), plus space for its envelope.
  messageBytesMax: 17 * 1024 * 1024,
  ackDelayMs: 200,
  idleStepMs: 250,
  keepaliveMs: 5_000,
  silenceMsMax: 15_000,
  handshakeMsMax: 5_000,
  backoffMsMin: 50,
  backoffMsMax: 5_000,
}

/**
 * The options of the RPC connections between nodes, for each kind of traffic. Those for Raft detect a broken connection
 * and reconnect sooner, so that heartbeats do not queue behind old appends.
 */
export const LINK_OPTIONS: { readonly [Kind in LinkKind]: LinkOptions } = {
  raft: {
    ...COMMON,
    idleAckDelayMs: 1_000,
    keepaliveMs: 1_000,
    silenceMsMax: 3_000,
    handshakeMsMax: 2_000,
    backoffMsMax: 1_000,
  },
  deliveries: COMMON,
  // A snapshot chunk takes three of these frames instead of five. All releases refuse a packet above 128 KiB.
  bulk: { ...COMMON, frameBytesMax: 120 * 1024 },
}
