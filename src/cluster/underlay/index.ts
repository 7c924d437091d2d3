export type { UnderlayDriverOptions, UnderlayNotice, UnderlayPort } from './contract.ts'
export {
  type Address,
  type ClusterId,
  type ClusterIdentity,
  METADATA_BYTES_MAX,
  type MemberRecord,
  type MemberState,
  type Metadata,
  PAYLOAD_BYTES_MAX,
  PAYLOAD_DATAGRAM_BYTES,
  shownState,
  type UnderlayMember,
} from './core/index.ts'
export { UnderlayDriver } from './underlay-driver.ts'
