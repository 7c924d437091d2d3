import { BinaryReader, BinaryWriter, NON_THROWING } from '../../base/bytes/binary.ts'

/**
 * The messages that nodes exchange so that each client id has only one connection in the cluster. `key` identifies the
 * client, and `time` is the timestamp of its CONNECT. Messages between two nodes arrive in order but may be lost.
 * Periodic checksums (`digest` messages) detect such a loss.
 */
export type ClientMessage =
  // Each client id is tracked by one node, its owner. The node that a client is connected to sends the following
  // messages to that owner.
  /**
   * Claims the client id `key` for a connection, so that it has only one connection in the cluster. `fresh` is true for
   * a new connection, whose CONNACK waits for the response.
   */
  | { type: 'claim'; key: string; time: number; fresh: boolean }
  /** Removes a client id from the cluster-wide registry of connected clients, because its connection has closed. */
  | { type: 'withdraw'; key: string; time: number }
  /**
   * A checksum of the client ids that the sending node has registered with the receiving node. It consists of their
   * count and the XOR of their hashes. A mismatch reveals a lost registry message.
   */
  | { type: 'digest'; count: number; hash: number }
  /**
   * Tells the receiving node to forget all client ids that the sending node has registered with it. The sender then
   * registers them again.
   */
  | { type: 'reset' }
  // For each client id, one node (its owner) ensures that only one connection uses the id. The message types below go
  // from that owner to the node that the client is connected to.
  /** The CONNECT may be accepted: all other connections with this client id are closed, or did not respond in time. */
  | { type: 'granted'; key: string; time: number }
  /** A later CONNECT with the same client id has taken over, so this connection must be closed. */
  | { type: 'close'; key: string; time: number }
  /**
   * Rejects a new connection's claim to a client id, because clock skew gave an older connection the later timestamp
   * `by`. The latest timestamp wins, so the new connection's node must claim the id again with one after `by`.
   */
  | { type: 'behind'; key: string; time: number; by: number }
  /**
   * Asks the receiving node to register all of its client ids again. Sent when that node's checksum of them does not
   * match the sender's records.
   */
  | { type: 'resync' }

const FORMAT = 1
const TYPES = ['claim', 'withdraw', 'digest', 'reset', 'granted', 'close', 'behind', 'resync'] as const

/**
 * Encodes a batch of the messages that nodes exchange about client ids. The batch starts with the format version (u8)
 * and the sender's incarnation number (f64). Each message follows as its type (u8) and its fields. Numbers are big
 * endian, and a string is a u32 length followed by UTF-8.
 */
export function encodeMessages(incarnation: number, messages: readonly ClientMessage[]): Uint8Array {
  const writer = new BinaryWriter()
  writer.u8(FORMAT)
  writer.f64(incarnation)
  for (const message of messages) {
    writer.u8(TYPES.indexOf(message.type))
    if ('key' in message) {
      writer.text32(message.key)
      writer.f64(message.time)
    }
    if (message.type === 'claim') writer.u8(message.fresh ? 1 : 0)
    else if (message.type === 'behind') writer.f64(message.by)
    else if (message.type === 'digest') {
      writer.u32(message.count)
      writer.u32(message.hash)
    }
  }
  return writer.copy()
}

/** Decodes client registry messages. Returns null if the bytes are malformed. */
export function decodeMessages(bytes: Buffer): { incarnation: number; messages: ClientMessage[] } | null {
  const reader = new BinaryReader(bytes, NON_THROWING)
  if (reader.u8() !== FORMAT) return null
  const incarnation = reader.f64()
  const messages: ClientMessage[] = []
  while (reader.left > 0) {
    const message = readMessage(reader)
    if (message === null) return null
    messages.push(message)
  }
  return reader.bad || !Number.isSafeInteger(incarnation) ? null : { incarnation, messages }
}

function readMessage(reader: BinaryReader): ClientMessage | null {
  const type = TYPES[reader.u8()]
  if (type === undefined) return null
  if (type === 'reset' || type === 'resync') return { type }
  if (type === 'digest') return { type, count: reader.u32(), hash: reader.u32() }
  const key = reader.text32()
  const time = reader.f64()
  if (reader.bad || !Number.isSafeInteger(time)) return null
  if (type === 'claim') return { type, key, time, fresh: reader.u8() === 1 }
  if (type !== 'behind') return { type, key, time }
  const by = reader.f64()
  return Number.isSafeInteger(by) ? { type, key, time, by } : null
}
