import type { Clock } from '../../base/clock.ts'

/** The share of a node's time that one tenant's requests may spend on compiling and testing rules. */
const SHARE = 0.1

/**
 * Paces the requests that compile or test rules. The largest list takes about 200 ms, and every process compiles a saved list
 * again, so a tenant that saved or tested it in a loop would stall the cluster. An ordinary list takes about 1 ms.
 */
export class CompileTime {
  readonly #clock: Clock
  /** For each tenant that must wait, a promise that resolves when the wait ends. */
  readonly #waits = new Map<string, Promise<void>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Runs `work` once the tenant's earlier work is paid for. Work that throws is charged too. */
  async run<Result>(tenant: string, work: () => Result): Promise<Result> {
    while (this.#waits.has(tenant)) await this.#waits.get(tenant)
    const beganMs = this.#clock.monotonic()
    try {
      return work()
    } finally {
      this.#pause(tenant, (this.#clock.monotonic() - beganMs) * (1 / SHARE - 1))
    }
  }

  #pause(tenant: string, ms: number): void {
    if (ms === 0) return
    const wait = new Promise<void>((resolve) => {
      this.#clock.after(ms, () => {
        this.#waits.delete(tenant)
        resolve()
      })
    })
    this.#waits.set(tenant, wait)
  }
}
