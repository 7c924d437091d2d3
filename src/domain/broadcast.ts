import { thresholds } from './thresholds.ts'

/**
 * A broadcast is a message whose receivers are too many to list. It is delivered in slices, between other work. The
 * simulator lowers these sizes, so that its few clients take the same path. `thresholds.ts` describes them.
 */
export interface BroadcastSizes {
  sessionsMax: number
  cleanSessionsMax: number
  slice: number
}

/** Returns the sizes in the table of thresholds. They apply unless a node is given its own. */
export function currentBroadcastSizes(): BroadcastSizes {
  return {
    sessionsMax: thresholds.broadcastSessionsMax,
    cleanSessionsMax: thresholds.broadcastCleanSessionsMax,
    slice: thresholds.broadcastSlice,
  }
}

/** The default sizes. */
export const BROADCAST_SIZES: BroadcastSizes = currentBroadcastSizes()

/**
 * How long an HTTP or gRPC call waits for the outcome of a publish. It must outlast a broadcast. A publish that makes no
 * progress fails much earlier, by the timeouts of the stores.
 */
export const PUBLISH_CALL_MS_MAX = 600_000
