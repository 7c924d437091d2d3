/**
 * A node's silence never means "allowed", "not found" or "done". An operation whose result depends on a silent node
 * runs in {@link untilKnown}. A listing does not: it returns promptly, and names the nodes that it lacks.
 */

import { BrokerError } from '../base/errors.ts'
import { backoffMs } from '../base/scheduling/backoff.ts'
import { type Clock, sleep } from '../base/time/clock.ts'

/** How long a listing waits for each node before it names the node as silent. */
export const LISTING_MS = 1_500
/** How long an operation waits for the nodes that decide its result. It outlasts the election of a leader. */
export const KNOWN_MS_MAX = 10_000
const PAUSE_MS_MIN = 50
const PAUSE_MS_MAX = 500

/** The outcome of an attempt whose result depends on nodes that did not respond. */
export class NoResponse {
  readonly nodes: readonly string[]

  constructor(silent: readonly { node: string }[]) {
    this.nodes = [...new Set(silent.map(({ node }) => node))].sort()
  }
}

/**
 * Repeats an attempt until its result is known. Throws UNAVAILABLE after {@link KNOWN_MS_MAX}.
 * @param action completes "Cannot ..." in the error message
 * @param attempt must be safe to repeat. If any node's response can decide it, it waits `deadlineMs`, which starts short
 * and grows. If it needs all responses, it waits `leftMs`.
 */
export async function untilKnown<Result>(
  clock: Pick<Clock, 'monotonic' | 'after'>,
  action: string,
  attempt: (deadlineMs: number, leftMs: number) => Promise<Result | NoResponse>,
): Promise<Result> {
  const untilMs = clock.monotonic() + KNOWN_MS_MAX
  for (let attempts = 1; ; attempts++) {
    // With less time, even the healthy nodes could miss the last attempt, and be blamed for it.
    const leftMs = Math.max(LISTING_MS, Math.ceil(untilMs - clock.monotonic()))
    const outcome = await attempt(backoffMs(attempts, LISTING_MS, leftMs), leftMs)
    if (!(outcome instanceof NoResponse)) return outcome
    const pauseMs = backoffMs(attempts, PAUSE_MS_MIN, PAUSE_MS_MAX)
    if (clock.monotonic() + pauseMs >= untilMs) {
      throw new BrokerError(
        'UNAVAILABLE',
        `Cannot ${action}: no response from ${outcome.nodes.join(', ')}; retry later`,
      )
    }
    await sleep(clock, pauseMs)
  }
}
