import type { Comparison } from './comparison.ts'
import { DEMOTE_MS, EVICT_MS, QUIET_MS, QUIET_MS_MAX, RELAPSE_MS, RETURN_MS, SETTLE_MS, STEP_MS_MAX } from './limits.ts'
import type { Finding, Stage } from './report.ts'

export interface DemotionInput extends Comparison {
  /** False if the operator has turned demotion off. A demoted node then returns without a quiet period. */
  isEnabled: boolean
  /** Whether the node has clients left to evict. */
  hasClients: boolean
}

/**
 * Decides the stage of one node from a series of comparisons with its peers. Each node decides only for itself.
 *
 *     healthy -> demoted -> evicting -> withdrawn
 *        ^          |          |            |
 *        +----------+----------+            v
 *        '----------------------------- returning
 */
export class Demotion {
  #stage: Stage = 'healthy'
  #finding: Finding | null = null
  #stageSinceMs = Number.NEGATIVE_INFINITY
  /** The time for which the condition of the next stage has held, less the time for which it has not. */
  #evidenceMs = 0
  #steppedMs: number | null = null
  #foundMs = Number.NEGATIVE_INFINITY
  #quietMs = QUIET_MS

  get stage(): Stage {
    return this.#stage
  }

  /** The latest finding while the node is not healthy, and null otherwise. */
  get finding(): Finding | null {
    return this.#finding
  }

  step(input: DemotionInput, nowMs: number): void {
    const sinceMs = nowMs - (this.#steppedMs ?? nowMs)
    const wasSlow = this.#foundMs === this.#steppedMs
    const elapsedMs = wasSlow ? sinceMs : Math.min(STEP_MS_MAX, sinceMs)
    this.#steppedMs = nowMs
    if (input.finding !== null) this.#foundMs = nowMs
    const next = this.#next(input, elapsedMs, nowMs)
    this.#finding = next === 'healthy' ? null : (input.finding ?? this.#finding)
    if (next === this.#stage) return
    if (this.#stage === 'healthy') {
      const isRelapse = nowMs - this.#stageSinceMs < RELAPSE_MS
      this.#quietMs = isRelapse ? Math.min(QUIET_MS_MAX, 2 * this.#quietMs) : QUIET_MS
    }
    this.#stage = next
    this.#stageSinceMs = nowMs
    this.#evidenceMs = 0
  }

  #next(input: DemotionInput, elapsedMs: number, nowMs: number): Stage {
    const { finding, isEnabled, isInMinority, isAwaited, hasSubstitute, restCanCarry, hasClients } = input
    const hasLasted = (holds: boolean, ms: number): boolean => {
      this.#evidenceMs = Math.max(0, this.#evidenceMs + (holds ? elapsedMs : -elapsedMs))
      return this.#evidenceMs >= ms
    }
    const mayStay = isEnabled && isInMinority && nowMs - this.#foundMs < this.#quietMs
    switch (this.#stage) {
      case 'healthy':
        return hasLasted(mayStay && finding !== null, DEMOTE_MS) ? 'demoted' : 'healthy'
      case 'demoted':
        if (!mayStay) return 'healthy'
        // No other node waits for a follower's disk.
        return hasLasted(finding !== null && finding.cause !== 'disk' && isAwaited && restCanCarry, EVICT_MS)
          ? 'evicting'
          : 'demoted'
      case 'evicting':
        if (!mayStay || !hasSubstitute) return 'healthy'
        return hasLasted(!hasClients, SETTLE_MS) ? 'withdrawn' : 'evicting'
      case 'withdrawn':
        return mayStay && hasSubstitute ? 'withdrawn' : 'returning'
      case 'returning':
        return hasLasted(true, RETURN_MS) ? 'healthy' : 'returning'
    }
  }
}
