// Generated from proto/flockmq/node/v1/space.proto by `npm run proto`. Do not edit.

/** The state of one node's disk. */
export interface SpaceReport {
  /** The time until space is short, or 0 if it is short. Absent if the stored data is not growing. */
  secondsUntilShort: number | null
  /** Empty until the feature gate `space-ceiling` is open. */
  ceilings: readonly TenantCeiling[]
}

/** The size at which a tenant's queues and streams refuse publishers. */
export interface TenantCeiling {
  tenant: string
  bytes: number
  /** The ids of the streams, and the inboxes of the dead-letter queues, that have reached the ceiling on this node. */
  stopped: readonly string[]
  /** The tenant's largest queue or stream on this node: `session`, `group`, `connector`, `dead-letters` or `stream`. */
  largestKind: string
  largestName: string
  largestBytes: number
}
