import { type ChildProcess, fork } from 'node:child_process'
import { closeUnserved } from '../../base/io/node-internals/handles.ts'
import { sendConnection, sendListening } from '../../base/io/node-internals/ipc.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { AcceptedConnection, AcceptUpdate, ServerHandle, SharedListener } from '../../mqtt/index.ts'
import type { RecentLog } from '../../telemetry/recent-log.ts'
import type { CreditHolder } from './accept-credit.ts'
import type {
  MetricSample,
  WorkerCommand,
  WorkerMessage,
  WorkerReport,
  WorkerRequest,
  WorkerStart,
} from './messages.ts'

/** The Node.js flags that a worker inherits. Others, such as `--inspect` and `--test`, must apply to one process only. */
const INHERITED_FLAG =
  /^--((max|initial|concurrent)[-_][\w-]+=|enable-source-maps|(cpu|heap|perf-basic)-prof$|no-logfile-per-isolate$|logfile=\+$)/

/** A worker that has missed this many polls (2 s) gets new connections only if no other worker responds. */
const SLOW_POLLS = 8

/** The connections of one listener in a worker. */
interface ListenerUse {
  open: number
  release(): void
  /** The credit that the worker has not reported as used or unused yet. */
  credit: number
  /** True if the worker has got no credit since the last recall. */
  isRecalled: boolean
  shared: SharedListener | null
}

export interface WorkerProcessOptions {
  program: string
  start: WorkerStart
  clock: Clock
  /** Receives the worker's warnings and errors. */
  recentLog?: RecentLog | undefined
  /** The connections that the open file limit allows in the worker. */
  connectionsMax: number
  /** Called when the worker's load and credit have been changed by an update. */
  updated(update: AcceptUpdate): void
  /** Receives the duplicate of a listening socket that was requested from the worker. */
  duplicated(listener: string, handle: ServerHandle): void
  /**
   * Called once when the worker process has exited. `unsent` holds the client connections that were queued for the
   * worker but never passed to it.
   */
  exited(cause: string, unsent: AcceptedConnection[]): void
}

/** One process of a worker, as the main process sees it. */
export class WorkerProcess implements CreditHolder {
  /** The latest report, or null before the first one. */
  report: WorkerReport | null = null
  /**
   * The main process polls each worker process periodically. This counts the polls since the worker last replied. Polls
   * are counted instead of timed, so that a stall of the main process is not blamed on the worker.
   */
  missedPolls = 0
  /** The number of connections that the worker was given or has accepted, and that have not closed. */
  load = 0
  /** The first damage that the worker has found in its data directory, or null. */
  damage: string | null = null
  readonly ended: Promise<void>
  readonly #child: ChildProcess
  readonly #options: WorkerProcessOptions
  /** The connections that wait to be sent. */
  readonly #queue: AcceptedConnection[] = []
  readonly #listeners = new Map<string, ListenerUse>()
  readonly #requests = new Map<number, (samples: MetricSample[] | null) => void>()
  /** The connection that was last passed to the IPC channel. */
  #inFlight: AcceptedConnection | null = null
  #lastRequest = 0
  #hasEnded = false

  constructor(options: WorkerProcessOptions) {
    const { program, start, exited } = options
    this.#options = options
    this.#child = fork(program, {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      execArgv: process.execArgv.filter((flag) => INHERITED_FLAG.test(flag)),
      serialization: 'advanced',
    })
    this.ended = new Promise<string>((resolve) => {
      this.#child.on('error', (error) => (this.pid === undefined ? resolve(error.message) : this.kill()))
      this.#child.once('exit', (code, signal) => resolve(signal ?? `exit code ${code}`))
    }).then((cause) => exited(cause, this.#end()))
    this.#child.on('message', (message: WorkerMessage, handle) =>
      this.#receive(message, handle as unknown as ServerHandle | undefined),
    )
    this.send(start)
  }

  get pid(): number | undefined {
    return this.#child.pid
  }

  get queued(): number {
    return this.#queue.length
  }

  get isResponsive(): boolean {
    return this.missedPolls < SLOW_POLLS
  }

  get capacity(): number {
    let free = this.#options.connectionsMax - this.load
    for (const { credit } of this.#listeners.values()) free -= credit
    return free
  }

  /** Sends a command to the worker process. Errors are ignored, because they mean that the worker is exiting. */
  send(command: WorkerCommand | WorkerStart, handle?: ServerHandle): void {
    if (this.#child.connected) sendListening(this.#child, command, handle, () => {})
  }

  poll(othersBytes: number): void {
    if (this.missedPolls++ === 0) this.send({ type: 'poll', othersBytes })
  }

  /**
   * Asks the worker process for its metrics or to reload the configuration. Resolves with null if the worker exits, or
   * does not respond within `msMax`.
   */
  request(request: WorkerRequest, msMax: number): Promise<MetricSample[] | null> {
    const id = ++this.#lastRequest
    return new Promise((resolve) => {
      const cancel = this.#options.clock.after(msMax, () => this.#requests.get(id)?.(null))
      this.#requests.set(id, (samples) => {
        cancel()
        this.#requests.delete(id)
        resolve(samples)
      })
      this.send({ ...request, id })
    })
  }

  take(connection: AcceptedConnection): void {
    this.load++
    if (this.#queue.push(connection) === 1) this.#sendConnection()
  }

  creditOf({ name }: SharedListener): number {
    return this.#listeners.get(name)?.credit ?? 0
  }

  grant(listener: SharedListener, credit: number, handle: ServerHandle | undefined): void {
    const use = this.#useOf(listener.name, listener.release)
    use.shared = listener
    use.credit += credit
    use.isRecalled = false
    listener.reserve(credit)
    this.send({ type: 'credit', listener: listener.name, credit }, handle)
  }

  recall({ name }: SharedListener): void {
    const use = this.#listeners.get(name)
    if (use === undefined || use.isRecalled) return
    use.isRecalled = true
    this.send({ type: 'recall', listener: name })
  }

  duplicate({ name, socket }: SharedListener): void {
    this.send({ type: 'duplicate', listener: name }, socket.handle)
  }

  kill(): void {
    this.#child.kill('SIGKILL')
  }

  /**
   * Sends the next queued connection's socket handle to the worker. Only one handle is sent at a time, because Node.js
   * never calls the send callbacks of handles that it has queued for a process that dies.
   */
  #sendConnection(): void {
    const connection = this.#queue[0]
    if (connection === undefined || !this.#child.connected) return
    const { listener, handle, received, release } = connection
    const command: WorkerCommand = { type: 'connection', listener, received }
    // The worker may report the close before the callback below runs.
    this.#useOf(listener, release).open++
    this.#inFlight = connection
    sendConnection(this.#child, command, handle, (error) => {
      if (error !== null) return this.kill()
      if (this.#hasEnded) return
      closeUnserved(handle)
      this.#queue.shift()
      this.#sendConnection()
      connection.sent()
    })
  }

  #useOf(listener: string, release: () => void): ListenerUse {
    return this.#listeners.getOrInsert(listener, { open: 0, release, credit: 0, isRecalled: true, shared: null })
  }

  #receive(message: WorkerMessage, handle: ServerHandle | undefined): void {
    if (message.type === 'duplicate') return handle && this.#options.duplicated(message.listener, handle)
    if (message.type === 'logged') {
      for (const entry of message.entries) this.#options.recentLog?.add(entry)
      return
    }
    if (this.#hasEnded) return
    if (message.type === 'damaged') {
      if (this.damage === null) this.send({ type: 'stop' })
      this.damage ??= message.detail
      return
    }
    if (message.type === 'response') return this.#requests.get(message.id)?.(message.samples)
    if (message.type === 'report') {
      this.report = message.report
      this.missedPolls = 0
      return
    }
    for (const update of message.updates) {
      const { listener, accepted, unused, released } = update
      const use = this.#listeners.get(listener)!
      use.credit -= accepted + unused
      use.shared?.settle(accepted, unused)
      use.open += accepted - released
      this.load += accepted - released
      for (let i = 0; i < released; i++) use.release()
      this.#options.updated(update)
    }
  }

  /**
   * Cleans up after the worker process has ended: resolves its pending requests with null and releases its connections and credit.
   * Returns the queued connections that were never sent to it, and so are still unread.
   */
  #end(): AcceptedConnection[] {
    this.#hasEnded = true
    for (const respond of [...this.#requests.values()]) respond(null)
    for (const { open, release, credit, shared } of this.#listeners.values()) {
      for (let i = 0; i < open; i++) release()
      shared?.settle(0, credit)
    }
    if (this.#queue[0] === this.#inFlight) closeUnserved(this.#queue.shift()!.handle)
    return this.#queue.splice(0)
  }
}
