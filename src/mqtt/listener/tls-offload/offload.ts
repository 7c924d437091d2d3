import { statSync } from 'node:fs'
import type { Clock } from '../../../base/clock.ts'
import type { Logger } from '../../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../../base/metrics.ts'
import { Rush } from './handshake-rate.ts'
import { type Handover, TlsProcess } from './tls-process.ts'

/** After a process has failed: so long no other is started. */
const RETRY_MS = 30_000

export interface OffloadOptions {
  /** Path of the built `main.ts`. */
  program: string
  /** At least 1. */
  processesMax: number
  clock: Clock
  logger: Logger
}

/** The TLS processes of a node, and which of them gets a client. Shared by all its listeners. */
export class Offload implements MetricSource {
  readonly #options: OffloadOptions
  /** Of the program, as it was at the node's start. */
  readonly #stamp: number | null
  readonly #rush = new Rush()
  readonly #processes = new Set<TlsProcess>()
  /** It gets all clients of this rush. */
  #chosen: TlsProcess | null = null
  #startsFromMs = 0
  #taken = 0
  #failures = 0

  constructor(options: OffloadOptions) {
    this.#options = options
    this.#stamp = stampOf(options.program)
  }

  /** Asked for each TLS client. False: it is the node's own, as all is calm, or no process is to be had. */
  take(handover: Handover): boolean {
    const rush = this.#rush.arrive(this.#options.clock.monotonic())
    if (rush === 'calm') return false
    if (rush === 'begins' || !this.#chosen?.takes) this.#chosen = this.#choose()
    if (this.#chosen === null) return false
    this.#taken++
    this.#chosen.take(handover)
    return true
  }

  /** Oldest first. */
  get processes(): TlsProcess[] {
    return [...this.#processes]
  }

  /** Of all processes, as of some seconds ago. */
  get residentBytes(): number {
    return this.processes.reduce((sum, each) => sum + each.residentBytes, 0)
  }

  /** After all connections were ended. Takes as long as a transport may linger, at most. */
  async stop(): Promise<void> {
    this.#startsFromMs = Number.POSITIVE_INFINITY
    for (const each of this.#processes) each.retire()
    await Promise.all(this.processes.map(({ ended }) => ended))
  }

  collect(sink: MetricSink): void {
    const connections = this.processes.reduce((sum, each) => sum + each.connections, 0)
    sink.gauge('flockmq_tls_processes', 'Processes that end TLS for this node', this.#processes.size)
    sink.gauge('flockmq_tls_process_connections', 'Connections that they hold, handshakes included', connections)
    sink.counter('flockmq_tls_process_handovers_total', 'Clients that were given to them', this.#taken)
    sink.counter('flockmq_tls_process_failures_total', 'Those that did not start, ended or got stuck', this.#failures)
  }

  /** The one in which the fewest are disturbed: those who came with an earlier rush are quiet clients by now. */
  #choose(): TlsProcess | null {
    const [emptiest = null] = this.processes.filter(({ takes }) => takes).sort((a, b) => a.connections - b.connections)
    if (emptiest?.connections === 0) return emptiest
    return this.#start() ?? emptiest
  }

  #start(): TlsProcess | null {
    const { program, processesMax, clock, logger } = this.#options
    if (this.#processes.size >= processesMax || clock.monotonic() < this.#startsFromMs) return null
    try {
      // An upgrade may replace the files long before the node's restart, and another build may speak otherwise.
      if (stampOf(program) !== this.#stamp) throw new Error(`"${program}" has changed: restart the node`)
      const started = new TlsProcess(program, clock)
      this.#processes.add(started)
      logger.info({ tlsPid: started.pid }, 'TLS clients come in a rush: a process of its own serves them')
      void started.ended.then((error) => {
        this.#processes.delete(started)
        if (error !== null) this.#failed(error, 'A TLS process failed, and its clients have lost their connections')
      })
      return started
    } catch (error) {
      this.#failed(error as Error, 'Cannot start a TLS process: the node computes handshakes itself')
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
