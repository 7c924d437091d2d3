import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import type { Listener } from './contract.ts'

const RETRY_MS = 1_000

/**
 * Closes the ports of running listeners, and opens them again. Each port changes on its own, because a stalled worker can
 * delay the closing of one for a minute.
 */
export class ListenerPorts {
  /** Whether the ports should be open. */
  isWanted = true
  readonly #ports: readonly Port[]

  constructor(listeners: readonly Pick<Listener, 'setListening'>[], clock: Pick<Clock, 'after'>, logger: Logger) {
    this.#ports = listeners.map((listener) => new Port(listener, clock, logger))
  }

  /** Why a port could not be opened again, or null. */
  get problem(): string | null {
    return this.#ports.find(({ problem }) => problem !== null)?.problem ?? null
  }

  /** Resolves when each port is as wanted, or an attempt to open it has failed. */
  async set(isWanted: boolean): Promise<void> {
    if (isWanted === this.isWanted) return
    this.isWanted = isWanted
    await Promise.all(this.#ports.map((port) => port.set(isWanted)))
  }
}

/** Applies one change at a time to a listener. It keeps trying while another program has taken the port. */
class Port {
  problem: string | null = null
  readonly #listener: Pick<Listener, 'setListening'>
  readonly #clock: Pick<Clock, 'after'>
  readonly #logger: Logger
  readonly #waiting: (() => void)[] = []
  #isWanted = true
  #isChanging = false

  constructor(listener: Pick<Listener, 'setListening'>, clock: Pick<Clock, 'after'>, logger: Logger) {
    this.#listener = listener
    this.#clock = clock
    this.#logger = logger
  }

  set(isWanted: boolean): Promise<void> {
    this.#isWanted = isWanted
    if (!this.#isChanging) void this.#change()
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  async #change(): Promise<void> {
    this.#isChanging = true
    let applied: boolean
    do {
      applied = this.#isWanted
      const problem = await this.#listener.setListening(applied).then(() => null, errorMessage)
      if (problem !== null && problem !== this.problem)
        this.#logger.error({ reason: problem }, 'Cannot open an MQTT port again: retrying')
      this.problem = problem
      if (applied === this.#isWanted) for (const resolve of this.#waiting.splice(0)) resolve()
      if (problem !== null) await sleep(this.#clock, RETRY_MS)
    } while (applied !== this.#isWanted || this.problem !== null)
    this.#isChanging = false
  }
}
