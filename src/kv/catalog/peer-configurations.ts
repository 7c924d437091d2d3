import type { NodeId } from '../../model/ids.ts'
import type { Liveness } from '../files/follower.ts'

/** A maximum, or the policy that applies when it is reached. */
export type Limit = number | string

/** What the other nodes report about their configuration files. */
export interface PeerConfigurations extends Liveness {
  /** Whether a node is known to need no more than `limit` for a configuration key. One that is down is not. */
  allows(node: NodeId, key: string, limit: Limit): boolean
}
