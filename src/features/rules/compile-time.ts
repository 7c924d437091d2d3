import { type Pace, restMs } from '../../base/scheduling/rest.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'

/** The share of a node's time that one tenant's requests may spend on compiling and testing rules. */
const PACE: Pace = { share: 0.1, msMin: 0, msMax: 10_000 }
/** The bytes of JSON that the API reads or writes in 1 ms. That happens outside of the measured work. */
const BYTES_PER_MS = 100_000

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

  /**
   * Runs `work` once the tenant's earlier work is paid for. Work that throws is charged too.
   * @param bytesOf returns the size of the request and its response
   */
  async run<Result>(tenant: string, work: () => Result, bytesOf?: (result: Result) => number): Promise<Result> {
    while (this.#waits.has(tenant)) await this.#waits.get(tenant)
    const beganMs = this.#clock.monotonic()
    let bytes = 0
    try {
      const result = work()
      bytes = bytesOf?.(result) ?? 0
      return result
    } finally {
      const ms = restMs(PACE, this.#clock.monotonic() - beganMs + Math.floor(bytes / BYTES_PER_MS))
      if (ms > 0) this.#waits.set(tenant, this.#rest(tenant, ms))
    }
  }

  async #rest(tenant: string, ms: number): Promise<void> {
    await sleep(this.#clock, ms)
    this.#waits.delete(tenant)
  }
}
