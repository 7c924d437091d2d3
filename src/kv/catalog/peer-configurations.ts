import type { NodeId } from '../../model/ids.ts'

/** A maximum, or the policy that applies when it is reached. */
export type Limit = number | string

/** What the other nodes report about their configuration files. */
export interface PeerConfigurations {
  /** Whether a node is known to need no more than `limit` for a configuration key. One that is down is not. */
  allows(node: NodeId, key: string, limit: Limit): boolean
  /** Calls `listener` whenever a node's state or configuration may have changed. */
  watch(listener: () => void): void
}
