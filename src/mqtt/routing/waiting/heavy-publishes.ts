import { THRESHOLD_DEFAULTS } from '../../../domain/thresholds.ts'
import type { WriteLimit } from '../../../kv/flow/write-window.ts'

export const LIGHT_WRITES_MAX = THRESHOLD_DEFAULTS.lightWritesMax

/**
 * A tenant's heavy publishes wait before they are routed while its surplus writes would fill one log entry. Pausing a
 * publisher afterwards is too late: one message from each of 200 gateways can cause 400,000 writes. If none of the writes
 * finishes, a range is unavailable, and publishes for the other ranges must not wait for it.
 */
export const SURPLUS_LIMIT = {
  writesMax: THRESHOLD_DEFAULTS.surplusWritesMax,
  stalledMs: 2_000,
} as const satisfies WriteLimit
