import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import type { Listener } from './contract.ts'

const RETRY_MS = 1_000

/** Closes the ports of running listeners, and opens them again. It keeps trying while another program has taken one. */
export class ListenerPorts {
  /** Whether the ports should be open. */
  isWanted = true
  /** Why a port could not be opened again, or null. */
  problem: string | null = null
  readonly #listeners: readonly Pick<Listener, 'setListening'>[]
  readonly #clock: Pick<Clock, 'after'>
  readonly #logger: Logger
  readonly #waiting: (() => void)[] = []
  #isChanging = false

  constructor(listeners: readonly Pick<Listener, 'setListening'>[], clock: Pick<Clock, 'after'>, logger: Logger) {
    this.#listeners = listeners
    this.#clock = clock
    this.#logger = logger
  }

  /** Resolves when the ports are as wanted, or an attempt to open one has failed. */
  async set(isWanted: boolean): Promise<void> {
    if (isWanted === this.isWanted) return
    this.isWanted = isWanted
    if (!this.#isChanging) void this.#change()
    await new Promise<void>((resolve) => this.#waiting.push(resolve))
  }

  async #change(): Promise<void> {
    this.#isChanging = true
    let applied: boolean
    do {
      applied = this.isWanted
      const results = await Promise.allSettled(this.#listeners.map((listener) => listener.setListening(applied)))
      const failure = results.find((result) => result.status === 'rejected')
      const problem = failure === undefined ? null : errorMessage(failure.reason)
      if (problem !== null && problem !== this.problem)
        this.#logger.error({ reason: problem }, 'Cannot open an MQTT port again: retrying')
      this.problem = problem
      if (applied === this.isWanted) for (const resolve of this.#waiting.splice(0)) resolve()
      if (problem !== null) await sleep(this.#clock, RETRY_MS)
    } while (applied !== this.isWanted || this.problem !== null)
    this.#isChanging = false
  }
}
