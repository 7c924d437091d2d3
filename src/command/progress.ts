/** Minimum time between updates. A log file gets fewer, because each one is a new line. */
const TERMINAL_INTERVAL_MS = 100
const LOG_INTERVAL_MS = 2_000
const CLEAR_LINE = '\r\x1b[K'

/** Shows the progress of a long command on standard error. On a terminal, it rewrites one line. */
export class Progress {
  readonly #isQuiet: boolean
  readonly #isTerminal = process.stderr.isTTY === true
  #shownMs = performance.now()
  #hasLine = false

  constructor(isQuiet = false) {
    this.#isQuiet = isQuiet
  }

  /** @param describe returns the progress text. It is called only when it is time to print an update. */
  update(describe: () => string): void {
    const nowMs = performance.now()
    if (this.#isQuiet || nowMs - this.#shownMs < (this.#isTerminal ? TERMINAL_INTERVAL_MS : LOG_INTERVAL_MS)) return
    this.#shownMs = nowMs
    this.#hasLine = this.#isTerminal
    const text = describe()
    // On a terminal, truncate the text to one line, because a wrapped line cannot be overwritten by the next update.
    process.stderr.write(
      this.#isTerminal ? CLEAR_LINE + text.slice(0, (process.stderr.columns || 80) - 1) : `${text}\n`,
    )
  }

  /** Removes the progress line. Call it before printing anything else. */
  end(): void {
    if (this.#hasLine) process.stderr.write(CLEAR_LINE)
    this.#hasLine = false
  }
}
