import type { Clock } from '../../base/time/clock.ts'
import type { DialTarget, LinkTransport } from '../link/transport.ts'

/**
 * Time limit for probing a peer's RPC port. A machine that has not refused the connection by then is either listening
 * or unreachable.
 */
const PROBE_MS = 300

/** Checks whether a peer's host refuses connections to its RPC port, as it does after the process has died. */
export class PortProbe {
  readonly #transport: LinkTransport
  readonly #clock: Clock
  /**
   * For each peer, the callers that wait for the next probe of its port. A caller cannot use a probe that was already
   * in flight when it called, because that result may be outdated.
   */
  readonly #queued = new Map<string, ((refused: boolean) => void)[]>()

  constructor(transport: LinkTransport, clock: Clock) {
    this.#transport = transport
    this.#clock = clock
  }

  /**
   * Resolves with true if the peer's host refuses a connection to its RPC port. Only an attempt that starts after this
   * call counts, and concurrent callers share that attempt.
   */
  isRefused(target: DialTarget): Promise<boolean> {
    return new Promise((resolve) => {
      const queued = this.#queued.get(target.node)
      if (queued === undefined) this.#probe(target, [resolve])
      else queued.push(resolve)
    })
  }

  #probe(target: DialTarget, callers: readonly ((refused: boolean) => void)[]): void {
    const next: ((refused: boolean) => void)[] = []
    this.#queued.set(target.node, next)
    const finish = (refused: boolean) => {
      cancel()
      wire.close()
      this.#queued.delete(target.node)
      if (next.length > 0) this.#probe(target, next)
      for (const resolve of callers) resolve(refused)
    }
    const cancel = this.#clock.after(PROBE_MS, () => finish(false))
    const closed = (reason: string) => finish(reason.includes('ECONNREFUSED'))
    const wire = this.#transport.dial(target, { connected: () => {}, packet: () => {}, closed })
  }
}
