// Generated from proto/flockmq/inbox/v1/inbox_store.proto by `npm run proto`. Do not edit.

/** The fields of a command that follow its fixed layout (feature gate `job-rules`). */
export interface CommandExtension {
  /** In `declare`: the group requires acknowledgements. */
  requireAcks: boolean
}

/** The fields of a group's record that follow its fixed layout (feature gate `job-rules`). Each partition has its own. */
export interface GroupExtension {
  /** The group sends every message at QoS 1. */
  requireAcks: boolean
  /** The number of messages that were deleted after a delivery at QoS 0. */
  sentAtQos0: number
}
