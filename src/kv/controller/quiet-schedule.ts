/** While nothing changes, the work runs again after this fraction of the time since the last change. */
const QUIET_FRACTION = 0.1

/**
 * Decides whether periodic work is due. It is due after each change of its inputs, and less and less often while they
 * stay the same. A deadline that counts from a change, such as a cool-down, is thus noticed at most 10 % late.
 */
export class QuietSchedule {
  readonly #intervalMsMax: number
  #inputs: readonly unknown[] = []
  #changedMs = 0
  #ranMs = 0

  constructor(intervalMsMax: number) {
    this.#intervalMsMax = intervalMsMax
  }

  /** Returns true if the work must run now. `inputs` are compared by identity with those of the last call. */
  isDue(inputs: readonly unknown[], nowMs: number): boolean {
    const before = this.#inputs
    if (inputs.length !== before.length || inputs.some((input, i) => input !== before[i])) this.#changedMs = nowMs
    this.#inputs = inputs
    if (nowMs - this.#ranMs < Math.min(this.#intervalMsMax, (nowMs - this.#changedMs) * QUIET_FRACTION)) return false
    this.#ranMs = nowMs
    return true
  }
}
