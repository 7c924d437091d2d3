import { shortLived } from '../../base/bytes/slab.ts'
import type { Codec } from '../../rpc/index.ts'

/**
 * An RPC codec for payloads that are already bytes. It copies received bytes, because Raft log entries and snapshot
 * chunks are kept longer than the network buffer that they arrive in.
 */
export const BYTES: Codec<Uint8Array> = {
  bytes: (value) => value.length,
  write: (target, offset, value) => target.set(value, offset),
  read: (source) => shortLived.copy(source),
}
