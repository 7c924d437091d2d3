export type { ClusterFacts, ClusterIdentity, ForeignNode, NodeProfile } from './bootstrap.ts'
export type * from './effects.ts'
export {
  type Address,
  type ClusterId,
  isAddress,
  METADATA_BYTES_MAX,
  type MemberRecord,
  type MemberState,
  type Metadata,
  metadataBytes,
  shownState,
  type UnderlayMember,
} from './member.ts'
export { MESSAGE_BYTES_MAX as PAYLOAD_BYTES_MAX, PAYLOAD_DATAGRAM_BYTES } from './message.ts'
export { LAN, type SwimOptions } from './options.ts'
export type { StorageNode } from './storage-watch.ts'
export { type Input, type Persistent, type Ready, Underlay, type UnderlayOptions } from './underlay.ts'
export { FRAME_BYTES_MAX } from './wire.ts'
