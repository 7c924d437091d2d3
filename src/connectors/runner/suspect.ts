import type { OutboundMessage } from '../contract.ts'

/** The accepted probes, less the failed ones, that prove that the suspect itself is the cause. */
const PROBES_NEEDED = 5
/** The suspect is retried this often around each probe, so that a remote system that fails at random accepts it first. */
const FAILURES_PER_PROBE = 3
/** Minimum time for which the suspect must have failed before a probe may overtake a message of its own topic. */
const OVERTAKE_MS_MIN = 10_000

/**
 * A message that keeps failing when it is sent alone. The failures alone cannot tell a message that the remote system
 * cannot process from an outage. So later messages are sent ahead of it, one at a time, as probes. In an outage they fail
 * too, and the suspect is never rejected.
 */
export class Suspect {
  readonly outbound: OutboundMessage
  readonly #sinceMs: number
  readonly #graceMs: number
  /** The failures of the suspect since the last probe. */
  #failures = 0
  #evidence = 0
  readonly #failedProbes = new Set<OutboundMessage>()

  /** @param graceMs the time for which the suspect is only retried */
  constructor(outbound: OutboundMessage, nowMs: number, graceMs: number) {
    this.outbound = outbound
    this.#sinceMs = nowMs
    this.#graceMs = graceMs
  }

  /** Records a failure of the suspect, and returns the next step. */
  failed(nowMs: number): 'retry' | 'probe' | 'reject' {
    if (++this.#failures < FAILURES_PER_PROBE || nowMs - this.#sinceMs < this.#graceMs) return 'retry'
    return this.#evidence >= PROBES_NEEDED ? 'reject' : 'probe'
  }

  probed(probe: OutboundMessage, isAccepted: boolean): void {
    this.#failures = 0
    this.#evidence = Math.max(0, this.#evidence + (isAccepted ? 1 : -1))
    if (!isAccepted) this.#failedProbes.add(probe)
  }

  /**
   * Chooses a probe from the undelivered messages behind the suspect. The oldest message of another topic is preferred,
   * because it keeps the order. Any other probe arrives out of order if an outage ends just before it. That is unlikely
   * right after a quick failure, but not after a timeout.
   */
  chooseProbe(later: readonly OutboundMessage[], nowMs: number, isTimeout: boolean): OutboundMessage | undefined {
    const mayOvertake = !isTimeout && nowMs - this.#sinceMs >= OVERTAKE_MS_MIN
    const topics = new Set([this.outbound.message.topic])
    const inOrder = later.filter(({ message }) => !topics.has(message.topic) && topics.add(message.topic))
    const candidates = mayOvertake ? [...inOrder, ...later] : inOrder
    const untried = candidates.find((each) => !this.#failedProbes.has(each))
    if (untried !== undefined) return untried
    this.#failedProbes.clear()
    return candidates[0]
  }
}
