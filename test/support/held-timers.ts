import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * Keeps one deadline of real nodes from passing, so that a test can assert exactly what the broker promises within
 * that deadline, however slow the machine is. What happens after the deadline is tested on a simulated clock.
 */
export class HeldTimers {
  /** The environment of the nodes. Their workers inherit it. */
  readonly env: Record<string, string>
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-timers-'))
  readonly #flag = join(this.#directory, 'held')

  /** Selects the timers of `delayMs` that the function named `caller` starts. */
  constructor(caller: string, delayMs: number) {
    const preload = `
      import { existsSync } from 'node:fs'
      const real = setTimeout
      globalThis.setTimeout = Object.assign((callback, delayMs, ...args) => {
        if (delayMs !== ${delayMs} || !new Error().stack.includes('${caller} (')) return real(callback, delayMs, ...args)
        const timer = real(() => (existsSync(${JSON.stringify(this.#flag)}) ? timer.refresh() : callback(...args)), delayMs)
        return timer
      }, real)`
    const file = join(this.#directory, 'preload.mjs')
    writeFileSync(file, preload)
    this.env = { NODE_OPTIONS: `--import ${file}` }
  }

  /** The selected timers do not fire during `work`. Those that are due fire after it. */
  async during<Result>(work: () => Promise<Result>): Promise<Result> {
    writeFileSync(this.#flag, '')
    try {
      return await work()
    } finally {
      rmSync(this.#flag)
    }
  }

  /** Call this after the nodes have stopped. */
  remove(): void {
    rmSync(this.#directory, { recursive: true })
  }
}
