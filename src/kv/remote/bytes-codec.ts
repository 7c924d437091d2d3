import { shortLived } from '../../base/slab.ts'
import type { Codec } from '../../rpc/index.ts'

/** A codec for already encoded bytes. It copies on receipt, because log entries and chunks outlive the link's frame. */
export const BYTES: Codec<Uint8Array> = {
  bytes: (value) => value.length,
  write: (target, offset, value) => target.set(value, offset),
  read: (source) => shortLived.copy(source),
}
