import { unreclaimableBytes } from '../../base/io/process-memory.ts'
import type { LogLevel } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { HealthReason } from '../../cluster/health.ts'
import type { Config } from '../../config/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CATCH_UP_MS_MAX } from '../../kv/controller/meta-settings.ts'
import type { AcceptedConnection, SharedListener } from '../../mqtt/index.ts'
import type { CertificatesInUse } from '../../mqtt/listener/certificate-reloader.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import { LOCAL_TICKET_SECRET } from '../ticket-secrets.ts'
import { AcceptCredit } from './accept-credit.ts'
import { workerConfig } from './config.ts'
import type { DefinitionBarriers, WorkerReport } from './messages.ts'
import { WorkerProcess } from './worker-process.ts'

const POLL_MS = 250
/** A worker that has missed this many polls (60 s) is killed. */
const HUNG_POLLS = 240
/** When the node starts, new connections wait this many polls (15 s) for all workers, so that they spread evenly. */
const START_POLLS = 60
/**
 * Maximum client connections that are held during startup until all workers have started. Further connections go
 * immediately to a worker that is ready, or else to the main process.
 */
const WAITING_MAX = 10_000
/** Maximum connections that wait to be sent to one worker. */
const QUEUED_MAX = 4_096
/**
 * Maximum delay before a worker process is restarted, in polls (32 s). The delay doubles each time the process exits
 * within STABLE_POLLS (60 s) of its start.
 */
const RESTART_POLLS_MAX = 128
const STABLE_POLLS = 240
/**
 * After a worker has failed to start this many times in a row, it gets a new, empty data directory, in case the old one
 * is the cause.
 */
const FAILED_STARTS_MAX = 3
const RELOAD_MS_MAX = 5_000

export interface WorkerPoolOptions {
  config: Config
  /** Path of the script that a worker runs: the compiled `main.ts`. */
  program: string
  node: NodeId
  version: string
  dataPath: string
  certificatesInUse?: CertificatesInUse | undefined
  /** The connections that the open file limit allows in the main process, and in each worker. */
  connectionsPerProcessMax: number
  /** Returns the gossip address through which a worker joins, or null while none may start, as before there is a cluster. */
  seed(): string | null
  /** Deletes a worker's data directory, and has the worker's node id removed from the cluster. */
  retire(index: number): void
  /** Called when a worker has ended because its data directory is damaged. It restarts with an empty one. */
  damaged?(detail: string): void
  clock: Clock
  log: LeveledLogger
}

/** One worker, which has a new process after each restart. */
export interface Worker {
  readonly index: number
  process: WorkerProcess | null
  restarts: number
  /** When the worker process was started or is due to be restarted, in ticks of `POLL_MS`. */
  startPoll: number
  recentExits: number
  failedStarts: number
}

/**
 * Runs the workers of a node, restarts those that end, and gives each new connection to the least loaded one. During a
 * burst the workers accept connections themselves: see {@link AcceptCredit}.
 */
export class WorkerPool {
  readonly workers: readonly Worker[]
  /**
   * True while the node is draining its clients. New connections are then not passed to the workers: the main process
   * handles them itself.
   */
  draining = false
  /** The workers whose data directory is to be replaced before they restart. */
  readonly #damaged = new Set<number>()
  readonly #options: WorkerPoolOptions
  #config: Config
  #barriers: DefinitionBarriers = { barriers: [], revision: 0 }
  #nodeBarriers: DefinitionBarriers['barriers'] = []
  readonly #credits = new Map<string, AcceptCredit>()
  /**
   * Client connections that were accepted during startup and are held until the worker processes have started. Null
   * once that wait is over.
   */
  #waiting: AcceptedConnection[] | null = []
  readonly #started = Promise.withResolvers<void>()
  /** Resolves when all workers have started, or the wait for that has timed out. */
  readonly started = this.#started.promise
  #polls = 0
  #next = 0
  readonly #polling: BackgroundTask

  constructor(options: WorkerPoolOptions) {
    this.#options = options
    this.#config = options.config
    this.#polling = new BackgroundTask(options.clock, () => void this.#poll())
    const idle = { process: null, restarts: 0, startPoll: 0, recentExits: 0, failedStarts: 0 }
    this.workers = Array.from({ length: options.config.node.workers }, (_, i) => ({ index: i + 1, ...idle }))
  }

  get processes(): WorkerProcess[] {
    return this.workers.flatMap(({ process }) => process ?? [])
  }

  get reports(): WorkerReport[] {
    return this.processes.flatMap(({ report }) => report ?? [])
  }

  get starting(): boolean {
    return this.#waiting !== null
  }

  get connections(): number {
    return this.reports.reduce((sum, { connections }) => sum + connections, 0)
  }

  /** Starts the workers as soon as the node is in a cluster. */
  start(): void {
    this.#polling.run()
  }

  /** Whether the main process holds as many of the node's `open` connections as its open file limit allows. */
  isMainFull(open: number): boolean {
    let held = open
    for (const { process } of this.workers) if (process !== null) held -= process.load - process.queued
    return held >= this.#options.connectionsPerProcessMax
  }

  /** Lets the workers accept the connections of a listener during a burst. */
  share(listener: SharedListener): void {
    const holders = { all: () => this.processes, eligible: () => this.#eligible() }
    this.#credits.set(listener.name, new AcceptCredit(listener, holders))
  }

  /** Makes the workers close their handles of a listener's socket, which would keep its port open. */
  async unshare(listener: string): Promise<void> {
    await this.#credits.get(listener)?.end()
    this.#credits.delete(listener)
  }

  /** The main process serves a connection itself if no worker can take it. */
  dispatch(connection: AcceptedConnection): void {
    if (this.#waiting !== null && this.#waiting.length < WAITING_MAX) return void this.#waiting.push(connection)
    const chosen = this.draining || this.#polling.isStopped ? null : this.#choose()
    if (chosen === null) connection.serve()
    else chosen.take(connection)
    this.#credits.get(connection.listener)?.dispatched()
  }

  /** Lists the workers that take no connections. */
  health(): HealthReason[] {
    return this.workers.flatMap(({ index, process }) => {
      if (process?.report?.started && process.isResponsive) return []
      const state = process === null ? 'is not running' : process.report?.started ? 'does not respond' : 'is starting'
      return [{ part: 'workers', message: `Worker ${index} ${state}` }]
    })
  }

  /** Lists the workers that are overloaded. */
  overload(): HealthReason[] {
    return this.workers.flatMap(({ index, process }) =>
      (process?.report?.overload ?? []).map(({ part, message }) => ({ part, message: `Worker ${index}: ${message}` })),
    )
  }

  setLogLevel(level: LogLevel): void {
    for (const process of this.processes) process.send({ type: 'log-level', level })
  }

  setBarriers(update: DefinitionBarriers): void {
    this.#barriers = update
    for (const process of this.processes) this.#sendBarriers(process)
  }

  /** Sets the barriers that apply in addition to those of pending definitions. */
  setNodeBarriers(barriers: DefinitionBarriers['barriers']): void {
    this.#nodeBarriers = barriers
    this.setBarriers(this.#barriers)
  }

  #sendBarriers(process: WorkerProcess): void {
    const { barriers, revision } = this.#barriers
    process.send({ type: 'barriers', update: { barriers: [...this.#nodeBarriers, ...barriers], revision } })
  }

  /**
   * Sends a reloaded configuration, which the main process has validated, to the workers. The wait for them has a
   * timeout, so a slow worker may apply the configuration after the promise has resolved.
   */
  async reload(config: Config): Promise<void> {
    this.#config = config
    // The credit was reserved from limits that may have been lowered.
    for (const credit of this.#credits.values()) credit.recall()
    const seed = this.#options.seed()
    if (seed === null) return
    const reloads = this.workers.map(({ index, process }) =>
      process?.request({ type: 'reload', config: this.#configOf(index, seed) }, RELOAD_MS_MAX),
    )
    await Promise.all(reloads)
  }

  /** Waits briefly until the workers that take connections have this revision of the cluster metadata. */
  async catchUp(revision: number): Promise<void> {
    const serving = this.processes.filter(({ report, isResponsive }) => report?.started && isResponsive)
    await Promise.all(serving.map((process) => process.request({ type: 'catch-up', revision }, CATCH_UP_MS_MAX)))
  }

  /** Stops the workers gracefully, and kills those that are still running after `msMax`. */
  async stop(msMax: number): Promise<void> {
    this.#polling.stop()
    this.#endWait()
    const { processes } = this
    for (const process of processes) process.send({ type: 'stop' })
    const cancel = this.#options.clock.after(msMax, () => {
      this.#options.log.warn({ workers: this.processes.length }, 'Workers did not stop in time: killing them')
      for (const process of this.processes) process.kill()
    })
    await Promise.all(processes.map(({ ended }) => ended))
    cancel()
  }

  /** Workers with the same load take turns, so that short connections are spread too. */
  #choose(): WorkerProcess | null {
    let best: WorkerProcess | null = null
    const first = this.#next++
    for (let i = 0; i < this.workers.length; i++) {
      const { process } = this.workers[(first + i) % this.workers.length]!
      if (!process?.report?.started || process.queued >= QUEUED_MAX || process.capacity <= 0) continue
      if (best === null || (penaltyOf(process) - penaltyOf(best) || process.load - best.load) < 0) best = process
    }
    return best
  }

  /** Returns the started workers with the best rank, or none if the main process must handle new connections. */
  #eligible(): WorkerProcess[] {
    if (this.starting || this.draining || this.#polling.isStopped) return []
    const started = this.processes.filter(({ report }) => report?.started)
    const best = Math.min(...started.map(penaltyOf))
    return started.filter((process) => penaltyOf(process) === best)
  }

  #poll(): void {
    const { log } = this.#options
    this.#polling.hurry(POLL_MS)
    this.#polls++
    const allBytes = this.reports.reduce((sum, { usage }) => sum + usage.memoryBytes, unreclaimableBytes())
    for (const worker of this.workers) {
      if (worker.process === null && this.#polls >= worker.startPoll) this.#spawn(worker)
      worker.process?.poll(allBytes - (worker.process.report?.usage.memoryBytes ?? 0))
      if (worker.process?.missedPolls !== HUNG_POLLS) continue
      log.error({ worker: worker.index }, 'Worker does not respond: killing it')
      worker.process.kill()
    }
    if (this.starting && (this.#polls > START_POLLS || this.health().length === 0)) this.#endWait()
    for (const credit of this.#credits.values()) credit.poll()
  }

  #endWait(): void {
    const waiting = this.#waiting ?? []
    this.#waiting = null
    for (const connection of waiting) this.dispatch(connection)
    this.#started.resolve()
  }

  #spawn(worker: Worker): void {
    const { program, node, version, clock, log } = this.#options
    const seed = this.#options.seed()
    if (seed === null) return
    const { index } = worker
    worker.startPoll = this.#polls
    try {
      if (this.#damaged.delete(index)) this.#options.retire(index)
      else if (worker.failedStarts >= FAILED_STARTS_MAX) {
        log.warn({ worker: index }, 'Worker failed to start repeatedly: retrying with an empty worker data directory')
        worker.failedStarts = 0
        this.#options.retire(index)
      }
      const config = this.#configOf(index, seed)
      const start = {
        type: 'start',
        index,
        parent: node,
        ticketSecret: LOCAL_TICKET_SECRET,
        version,
        config,
        logLevel: log.level as LogLevel,
      } as const
      worker.process = new WorkerProcess({
        program,
        start: { ...start, certificatesInUse: this.#options.certificatesInUse },
        clock,
        recentLog: log.recent,
        connectionsMax: this.#options.connectionsPerProcessMax,
        updated: (update) => this.#credits.get(update.listener)?.updated(worker.process!, update),
        duplicated: (listener, handle) => {
          const credit = this.#credits.get(listener)
          if (credit === undefined) handle.close()
          else credit.listener.socket.addSpare(handle)
        },
        exited: (cause, unsent) => this.#onExit(worker, cause, unsent),
      })
      this.#sendBarriers(worker.process)
      log.info({ worker: index, pid: worker.process.pid }, 'Worker process started')
    } catch (error) {
      this.#onExit(worker, (error as Error).message, [])
    }
  }

  #onExit(worker: Worker, cause: string, unsent: AcceptedConnection[]): void {
    const { index, process } = worker
    worker.process = null
    for (const connection of unsent) this.dispatch(connection)
    if (this.#polling.isStopped) return
    for (const credit of this.#credits.values()) credit.review()
    // SIGBUS means that a mapped file was cut, or cannot be read.
    const damage = process?.damage ?? (cause === 'SIGBUS' ? 'it crashed with SIGBUS' : null)
    if (damage !== null || cause === 'SIGSEGV' || cause === 'SIGABRT') this.#damaged.add(index)
    if (damage !== null) this.#options.damaged?.(`Worker ${index}: ${damage}`)
    worker.restarts++
    worker.failedStarts = process?.report?.started ? 0 : worker.failedStarts + 1
    if (this.#polls - worker.startPoll >= STABLE_POLLS) worker.recentExits = 0
    const delayMs = backoffMs(++worker.recentExits, POLL_MS, RESTART_POLLS_MAX * POLL_MS)
    worker.startPoll = this.#polls + delayMs / POLL_MS
    const fields = { worker: index, cause, connections: process?.load ?? 0, delayMs }
    this.#options.log.error(fields, 'Worker ended: restarting it')
  }

  #configOf(index: number, seed: string): Config {
    return workerConfig(this.#config, index, this.#options.dataPath, seed)
  }
}

/** Ranks a started worker for new connections. Lower is better. */
function penaltyOf({ isResponsive, report }: WorkerProcess): number {
  return !isResponsive ? 2 : report!.ready && report!.memoryRefusal === null ? 0 : 1
}
