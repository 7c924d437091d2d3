/**
 * A broadcast is a message whose receivers are too many to list. It is delivered in slices, between other work. The
 * simulator lowers these sizes, so that its few clients take the same path.
 */
export interface BroadcastSizes {
  /** A message is a broadcast if one of its filters has more persistent sessions than this. */
  sessionsMax: number
  /** The same for one process's clean sessions. They cost less, because nothing is stored for them. */
  cleanSessionsMax: number
  /** Maximum receivers in one slice. */
  slice: number
}

export const BROADCAST_SIZES: BroadcastSizes = { sessionsMax: 5_000, cleanSessionsMax: 10_000, slice: 128 }

/**
 * How long an HTTP or gRPC call waits for the outcome of a publish. It must outlast a broadcast. A publish that makes no
 * progress fails much earlier, by the timeouts of the stores.
 */
export const PUBLISH_CALL_MS_MAX = 600_000
