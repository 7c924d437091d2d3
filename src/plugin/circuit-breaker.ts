/**
 * A circuit breaker, as a pure state machine. After repeated failures the circuit opens and rejects calls for a while.
 * It then lets one trial call through. Its owner discards it after any success, which closes the circuit.
 *
 * Each call is made for a subject, such as a user. One subject's requests can be the cause of all the failures, so an
 * open circuit at first rejects only the subjects whose calls failed. It rejects every call once `failuresMax`
 * different subjects have failed with no success in between.
 *
 * Source: Nygard, "Release It!", chapter 5 (Circuit Breaker).
 */
export class CircuitBreaker {
  failuresTotal = 0
  /** Calls rejected because the circuit was open. */
  rejectedTotal = 0
  readonly #failuresMax: number
  readonly #openMs: number
  /**
   * The subjects (such as users) whose plugin calls have failed since the last successful call. At most `failuresMax`
   * are kept.
   */
  readonly #failing = new Set<string>()
  #failuresInARow = 0
  #openUntilMs = 0
  #probing = false

  /** @param failuresMax failures in a row that open the circuit, >= 1 */
  constructor(failuresMax: number, openMs: number) {
    this.#failuresMax = failuresMax
    this.#openMs = openMs
  }

  get open(): boolean {
    return this.#failuresInARow >= this.#failuresMax
  }

  /**
   * Returns true if the circuit breaker allows the call. Once the circuit has been open for `openMs`, trial calls are
   * allowed one at a time until one succeeds.
   */
  allows(nowMs: number, subject = ''): boolean {
    if (!this.open) return true
    if (this.#failing.size < this.#failuresMax && !this.#failing.has(subject)) return true
    if (nowMs >= this.#openUntilMs && !this.#probing) {
      this.#probing = true
      return true
    }
    this.rejectedTotal++
    return false
  }

  failed(nowMs: number, subject = ''): void {
    if (this.#failing.size < this.#failuresMax) this.#failing.add(subject)
    this.failuresTotal++
    this.#failuresInARow++
    this.#probing = false
    if (this.open) this.#openUntilMs = nowMs + this.#openMs
  }
}
