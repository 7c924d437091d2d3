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

export const BROADCAST_SIZES: BroadcastSizes = { sessionsMax: 2_000, cleanSessionsMax: 10_000, slice: 512 }
