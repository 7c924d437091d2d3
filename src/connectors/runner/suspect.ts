import { nextInOtherTopics, type OutboundMessage } from '../contract.ts'

/** The accepted probes, less the failed ones, that prove that the suspect itself is the cause. */
const PROBES_NEEDED = 5
/** The suspect is retried this often around each probe, so that a remote system that fails at random accepts it first. */
const FAILURES_PER_PROBE = 3
/** Minimum time for which the suspect must have failed before a probe may overtake a message of its own topic. */
const OVERTAKE_MS_MIN = 10_000
/** The same for a delayed probe. After each failed probe, the wait is as long as the suspect has failed, up to `max`. */
const DELAYED_OVERTAKE_MS = { min: 60_000, max: 600_000 }

/**
 * A message that keeps failing when it is sent alone. The failures alone cannot tell a message that the remote system
 * cannot process from an outage. So later messages are sent ahead of it, one at a time, as probes. In an outage they fail
 * too, and the suspect is never rejected.
 */
export class Suspect {
  readonly outbound: OutboundMessage
  readonly #sinceMs: number
  /** The earliest time at which a delayed probe may overtake a message of its own topic. */
  #delayedOvertakeAtMs: number
  /** The failures of the suspect since the last probe. */
  #failures = 0
  #evidence = 0
  readonly #failedProbes = new Set<OutboundMessage>()

  constructor(outbound: OutboundMessage, nowMs: number) {
    this.outbound = outbound
    this.#sinceMs = nowMs
    this.#delayedOvertakeAtMs = nowMs + DELAYED_OVERTAKE_MS.min
  }

  /**
   * Records a failure of the suspect, and returns the next step.
   * @param graceMs the time for which the suspect is only retried
   */
  failed(nowMs: number, graceMs: number): 'retry' | 'probe' | 'reject' {
    if (++this.#failures < FAILURES_PER_PROBE || nowMs - this.#sinceMs < graceMs) return 'retry'
    return this.#evidence >= PROBES_NEEDED ? 'reject' : 'probe'
  }

  probed(probe: OutboundMessage, isAccepted: boolean, nowMs: number): void {
    this.#failures = 0
    this.#evidence = Math.max(0, this.#evidence + (isAccepted ? 1 : -1))
    if (isAccepted) return
    this.#failedProbes.add(probe)
    const waitMs = Math.min(nowMs - this.#sinceMs, DELAYED_OVERTAKE_MS.max)
    if (nowMs >= this.#delayedOvertakeAtMs) this.#delayedOvertakeAtMs = nowMs + waitMs
  }

  /**
   * Chooses a probe from the undelivered messages behind the suspect. The oldest message of another topic is preferred,
   * because it keeps the order. Any other probe arrives out of order if an outage ends just before it. That is unlikely
   * right after a quick failure. It is likely for a delayed probe, so those are rare.
   * @param delivered an earlier probe that was accepted. It is repeated if no other message is left.
   * @param isDelayed whether a timeout or a `Retry-After` separates the probe from the suspect's last attempt
   */
  chooseProbe(
    later: readonly OutboundMessage[],
    delivered: OutboundMessage | undefined,
    nowMs: number,
    isDelayed: boolean,
  ): OutboundMessage | undefined {
    const mayOvertake = nowMs >= (isDelayed ? this.#delayedOvertakeAtMs : this.#sinceMs + OVERTAKE_MS_MIN)
    const inOrder = nextInOtherTopics(this.outbound, later)
    // Bad messages often come in a row, so after a failed probe the newest message is the best one to try.
    const overtaking = !mayOvertake ? [] : this.#failedProbes.size === 0 ? later : later.toReversed()
    const candidates = [...inOrder, ...overtaking, ...(delivered === undefined ? [] : [delivered])]
    const untried = candidates.find((each) => !this.#failedProbes.has(each))
    if (untried !== undefined) return untried
    if (candidates.length > 0) this.#failedProbes.clear()
    return candidates[0]
  }
}
