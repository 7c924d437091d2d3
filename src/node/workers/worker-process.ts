import { type ChildProcess, fork, type SendHandle } from 'node:child_process'
import type { Clock } from '../../base/clock.ts'
import type { AcceptedConnection } from '../../mqtt/index.ts'
import type {
  MetricSample,
  WorkerCommand,
  WorkerMessage,
  WorkerReport,
  WorkerRequest,
  WorkerStart,
} from './messages.ts'

/** The Node.js flags that a worker inherits. Others, such as `--inspect` and `--test`, must apply to one process only. */
const INHERITED_FLAG = /^--((max|initial)[-_][\w-]+=|enable-source-maps|(cpu|heap)-prof$)/

export interface WorkerProcessOptions {
  program: string
  start: WorkerStart
  clock: Clock
  /**
   * Called once when the worker process has exited. `unsent` holds the client connections that were queued for the
   * worker but never passed to it.
   */
  exited(cause: string, unsent: AcceptedConnection[]): void
}

/** One process of a worker, as the main process sees it. */
export class WorkerProcess {
  /** The latest report, or null before the first one. */
  report: WorkerReport | null = null
  /**
   * The main process polls each worker process periodically. This counts the polls since the worker last replied. Polls
   * are counted instead of timed, so that a stall of the main process is not blamed on the worker.
   */
  missedPolls = 0
  /** The number of connections that were given to the worker and have not closed. */
  load = 0
  readonly ended: Promise<void>
  readonly #child: ChildProcess
  readonly #clock: Clock
  /** The connections that wait to be sent. */
  readonly #queue: AcceptedConnection[] = []
  /** The sent connections that are open, by listener. */
  readonly #open = new Map<string, { count: number; release(): void }>()
  readonly #requests = new Map<number, (samples: MetricSample[] | null) => void>()
  /** The connection that was last passed to the IPC channel. */
  #inFlight: AcceptedConnection | null = null
  #lastRequest = 0
  #hasEnded = false

  constructor({ program, start, clock, exited }: WorkerProcessOptions) {
    this.#clock = clock
    this.#child = fork(program, {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      execArgv: process.execArgv.filter((flag) => INHERITED_FLAG.test(flag)),
      serialization: 'advanced',
    })
    this.ended = new Promise<string>((resolve) => {
      this.#child.on('error', (error) => (this.pid === undefined ? resolve(error.message) : this.kill()))
      this.#child.once('exit', (code, signal) => resolve(signal ?? `exit code ${code}`))
    }).then((cause) => exited(cause, this.#end()))
    this.#child.on('message', (message: WorkerMessage) => this.#receive(message))
    this.send(start)
  }

  get pid(): number | undefined {
    return this.#child.pid
  }

  get queued(): number {
    return this.#queue.length
  }

  /** Sends a command to the worker process. Errors are ignored, because they mean that the worker is exiting. */
  send(command: WorkerCommand | WorkerStart): void {
    if (this.#child.connected) this.#child.send(command, () => {})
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
      const cancel = this.#clock.after(msMax, () => this.#requests.get(id)?.(null))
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
    const open = this.#open.get(listener) ?? { count: 0, release }
    this.#open.set(listener, open)
    // The worker may report the close before the callback below runs.
    open.count++
    this.#inFlight = connection
    this.#child.send(command, handle as unknown as SendHandle, (error) => {
      if (error !== null) return this.kill()
      if (this.#hasEnded) return
      handle.close()
      this.#queue.shift()
      this.#sendConnection()
      connection.sent()
    })
  }

  #receive(message: WorkerMessage): void {
    if (this.#hasEnded) return
    if (message.type === 'response') return this.#requests.get(message.id)?.(message.samples)
    if (message.type === 'report') {
      this.report = message.report
      this.missedPolls = 0
      return
    }
    for (const listener of message.listeners) {
      const open = this.#open.get(listener)!
      open.count--
      open.release()
      this.load--
    }
  }

  /**
   * Cleans up after the worker process has ended: resolves its pending requests with null and releases its connections.
   * Returns the queued connections that were never sent to it, and so are still unread.
   */
  #end(): AcceptedConnection[] {
    this.#hasEnded = true
    for (const respond of [...this.#requests.values()]) respond(null)
    for (const { count, release } of this.#open.values()) for (let i = 0; i < count; i++) release()
    if (this.#queue[0] === this.#inFlight) this.#queue.shift()!.handle.close()
    return this.#queue.splice(0)
  }
}
