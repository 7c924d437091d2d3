import { setTimeout as delay } from 'node:timers/promises'
import { Violation } from '../kv/sim/violation.ts'
import { NodeExited } from '../support/node-process.ts'

/** Only ends a hang. */
const WAIT_MS_MAX = 120_000
const POLL_MS = 100
const POLL_MS_MAX = 1_000

/** Repeats `attempt` until it succeeds, as a client would. A {@link Violation} or a crash loop is never retried. */
export async function retry<Result>(what: string, attempt: () => Promise<Result>): Promise<Result> {
  const beganMs = performance.now()
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (error instanceof Violation || error instanceof NodeExited) throw error
      const waitedMs = performance.now() - beganMs
      if (waitedMs > WAIT_MS_MAX) throw new Violation(`Timed out waiting until ${what}: ${(error as Error).message}`)
      await delay(Math.min(POLL_MS + waitedMs / 5, POLL_MS_MAX))
    }
  }
}
