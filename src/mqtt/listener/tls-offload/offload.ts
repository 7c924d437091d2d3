/**
 * Serves new TLS clients in a child process during a connection burst.
 *
 * A TLS handshake blocks a thread for about a millisecond, cannot be split, and happens before the tenant is known. A
 * hundred per second on the main thread would dominate every tenant's p99 latency.
 *
 *     normal:  accept -> PROXY, TLS, WebSocket ------------------------------------------------> transport
 *     burst:   accept -> unread handle -> [ TLS process: PROXY, TLS, WebSocket ] -> channel -> stream (a transport)
 *
 * - A burst is more than two TLS clients per second after an allowance of twenty, over all listeners. Without one, no
 *   process is started.
 * - A connection stays in the process that did its handshake, because Node cannot move TLS state. Processes are used
 *   because Node can pass a socket to a process but not to a thread.
 * - Each burst goes to an empty process, a new one (up to `mqtt.limits.tlsProcessesMax`), or else the one with the
 *   fewest connections. A process exits one minute after its last client.
 * - Limits and counters stay in the node. A client is admitted before the handover and counted once.
 * - A slow reader blocks only itself. Each stream has a 128 KiB window per direction, and the pipe buffers 4 MiB.
 * - Any process can resume a TLS session. Keys and certificates are sent over IPC, never on a command line.
 * - If a process dies or is silent for 25 s, its connections are lost and their wills are published. The node then
 *   serves new clients itself for 30 s. A process exits immediately if its node dies.
 *
 * Offloading has costs. Clients that connect during a burst share its process and see its latency. It needs a free
 * core, so it is off by default on one core. Each message takes more CPU in total, and on a saturated node the pipe
 * gets no more time per turn than one socket. `tlsProcessesMax: 0` trades steady p99 latency for throughput;
 * docs/benchmarks.md has the measurements.
 */

import { statSync } from 'node:fs'
import type { Logger } from '../../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../../base/metrics.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { HandshakeBurstDetector } from './handshake-rate.ts'
import { type Handover, TlsProcess } from './tls-process.ts'

/** After a TLS process has failed, no new one is started for this long. */
const RETRY_MS = 30_000

export interface OffloadOptions {
  /** Path of the script that a TLS child process runs: the compiled `main.ts`. */
  program: string
  /** Maximum number of TLS child processes. Must be at least 1. */
  processesMax: number
  clock: Clock
  logger: Logger
}

/** Manages a node's TLS processes and decides which one gets a client. Shared by all listeners. */
export class Offload implements MetricSource {
  readonly #options: OffloadOptions
  /**
   * The file change time (ctime) of the script that TLS child processes run, recorded when the node started. A
   * different value later means that an upgrade has replaced the script.
   */
  readonly #stamp: number | null
  readonly #burstDetector = new HandshakeBurstDetector()
  readonly #processes = new Set<TlsProcess>()
  /** The TLS child process that gets all new clients during the current surge of connections. */
  #chosen: TlsProcess | null = null
  #startsFromMs = 0
  #taken = 0
  #failures = 0

  constructor(options: OffloadOptions) {
    this.#options = options
    this.#stamp = stampOf(options.program)
  }

  /**
   * Tries to hand a new TLS connection to a child process. Returns false if the main process must serve it, because the
   * connection rate is low or no child process is available.
   */
  take(handover: Handover): boolean {
    const burst = this.#burstDetector.arrive(this.#options.clock.monotonic())
    if (burst === 'calm') return false
    if (burst === 'begins' || !this.#chosen?.takes) this.#chosen = this.#choose()
    if (this.#chosen === null) return false
    this.#taken++
    this.#chosen.take(handover)
    return true
  }

  /** The running TLS processes, oldest first. */
  get processes(): TlsProcess[] {
    return [...this.#processes]
  }

  /** Total unreclaimable resident memory of the TLS processes, as of their last ping. */
  get residentBytes(): number {
    return this.processes.reduce((sum, each) => sum + each.residentBytes, 0)
  }

  /**
   * Stops all TLS child processes. Call it after ending all client connections. It waits at most `LINGER_MS` for those
   * connections to send their last bytes.
   */
  async stop(): Promise<void> {
    this.#startsFromMs = Number.POSITIVE_INFINITY
    for (const each of this.#processes) each.retire()
    await Promise.all(this.processes.map(({ ended }) => ended))
  }

  collect(sink: MetricSink): void {
    const connections = this.processes.reduce((sum, each) => sum + each.connections, 0)
    sink.gauge('flockmq_tls_processes', 'Running TLS offload processes', this.#processes.size)
    sink.gauge(
      'flockmq_tls_process_connections',
      'Connections in TLS offload processes, including handshakes',
      connections,
    )
    sink.counter('flockmq_tls_process_handovers_total', 'Connections handed over to TLS offload processes', this.#taken)
    sink.counter(
      'flockmq_tls_process_failures_total',
      'TLS offload processes that failed to start, exited or stopped responding',
      this.#failures,
    )
  }

  /**
   * Picks the TLS child process for a new surge of connections, so that the fewest established clients are disturbed:
   * an empty process, a new one, or the least loaded.
   */
  #choose(): TlsProcess | null {
    const [leastLoaded = null] = this.processes
      .filter(({ takes }) => takes)
      .sort((a, b) => a.connections - b.connections)
    if (leastLoaded?.connections === 0) return leastLoaded
    return this.#start() ?? leastLoaded
  }

  #start(): TlsProcess | null {
    const { program, processesMax, clock, logger } = this.#options
    if (this.#processes.size >= processesMax || clock.monotonic() < this.#startsFromMs) return null
    try {
      // Refuse to start the child process if an upgrade has replaced its script since the node started. The new version
      // may use a different protocol to talk to the node.
      if (stampOf(program) !== this.#stamp) throw new Error(`"${program}" has changed: restart the node`)
      const started = new TlsProcess(program, clock)
      this.#processes.add(started)
      logger.info({ tlsPid: started.pid }, 'TLS handshake burst: started a TLS offload process')
      void started.ended.then((error) => {
        this.#processes.delete(started)
        if (error !== null) this.#failed(error, 'TLS offload process failed: its clients were disconnected')
      })
      return started
    } catch (error) {
      this.#failed(
        error as Error,
        'Cannot start a TLS offload process: the main process handles TLS handshakes instead',
      )
      return null
    }
  }

  #failed(error: Error, message: string): void {
    const { clock, logger } = this.#options
    this.#failures++
    this.#startsFromMs = Math.max(this.#startsFromMs, clock.monotonic() + RETRY_MS)
    logger.error({ error: error.message }, message)
  }
}

function stampOf(path: string): number | null {
  return statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? null
}
