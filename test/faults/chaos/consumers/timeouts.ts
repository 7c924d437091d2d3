/** Works out which deliveries have timed out, from what their workers observed. */
import { type Attempt, NEVER, releasedMs, type WorkerRecord } from './worker.ts'

/** The broker starts a timeout when it sends a message, which is up to this long before the worker has it. */
const TRANSIT_MS = 50

/**
 * A delivery times out if its worker holds it after acknowledging nothing for the timeout, or has skipped it and held it
 * for that long. One that only waits behind others at a working client does not.
 */
export class Timeouts<Id> {
  readonly #timedOutMs = new Map<Attempt<Id>, number>()

  /** @param timeoutMs infinite if the queue has no timeout */
  constructor(attempts: readonly Attempt<Id>[], timeoutMs: number) {
    if (timeoutMs === NEVER) return
    for (const worker of new Set(attempts.map((attempt) => attempt.worker))) {
      const own = attempts.filter((attempt) => attempt.worker === worker)
      const silences = silencesOf(own, timeoutMs - TRANSIT_MS)
      let skippedMs = NEVER
      for (const attempt of own.toReversed()) {
        const { receivedMs, acknowledgedMs } = attempt
        const silentMs = silences.find(({ untilMs }) => untilMs > receivedMs)?.dueMs ?? NEVER
        const atMs = Math.min(Math.max(receivedMs, silentMs), Math.max(skippedMs, receivedMs + timeoutMs - TRANSIT_MS))
        if (atMs < releasedMs(attempt)) this.#timedOutMs.set(attempt, atMs)
        skippedMs = Math.min(skippedMs, acknowledgedMs)
      }
    }
  }

  has(attempt: Attempt<Id>, byMs = NEVER): boolean {
    const atMs = this.#timedOutMs.get(attempt)
    return atMs !== undefined && atMs <= byMs
  }

  /** Whether the worker held a delivery that had timed out when the broker closed its connection. */
  explainsEndOf(worker: WorkerRecord): boolean {
    return [...this.#timedOutMs.keys()].some(
      (attempt) => attempt.worker === worker && releasedMs(attempt) >= worker.endedMs - TRANSIT_MS,
    )
  }
}

/** Returns the intervals in which one worker had held jobs for at least `ms` without acknowledging any. */
function silencesOf(attempts: readonly Attempt<unknown>[], ms: number): { dueMs: number; untilMs: number }[] {
  const releases = [...new Set(attempts.map(releasedMs))].sort((a, b) => a - b)
  return releases.flatMap((untilMs, i) => {
    const oldest = attempts.find((attempt) => releasedMs(attempt) >= untilMs)!
    const dueMs = Math.max(oldest.receivedMs, releases[i - 1] ?? 0) + ms
    return dueMs < untilMs ? [{ dueMs, untilMs }] : []
  })
}
