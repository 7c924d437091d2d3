/**
 * Lets a busy listener accept several connections per event loop turn.
 *
 * libuv accepts one connection per listening handle and turn. A node whose turns take 20 ms would accept 50 per second,
 * and a storm would queue in the kernel's backlog. That queue is first in, first out and knows no tenants, so admission
 * control would see only clients that are about to give up. While connections queue there, the listener therefore polls
 * duplicates of its socket. It also shortens the backlog, so that the kernel drops the SYNs of a flood that is still too
 * fast, and the connections that are accepted are fresh.
 *
 * Node.js cannot duplicate a descriptor, except by receiving it from another process. So a short-lived child process
 * sends the socket back several times.
 */

import { spawn } from 'node:child_process'
import type { ServerHandle } from '../../base/io/node-internals/handles.ts'
import { sendListening } from '../../base/io/node-internals/ipc.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'

/** Each duplicate costs one system call in every turn with a new connection, so they are kept only while needed. */
export const DUPLICATES = 31
export const BACKLOG_MAX = 512
/** The listener is behind if it has accepted in every turn for this long, but fewer than `FAST_ACCEPTS` connections. */
const BEHIND_MS = 200
const FAST_ACCEPTS = 200
/** The duplicates are closed when no turn has accepted `BURST_MIN` connections for this long. */
const KEEP_MS = 30_000
const BURST_MIN = 4
/** The child process is killed if it has not finished after this long. */
const ECHO_MS_MAX = 30_000
const ECHO = `process.on('message', (count, handle) => {
  for (let i = 1; i <= count; i++) process.send(i, handle, () => i === count && process.disconnect())
})`

export interface ParallelAcceptOptions {
  name: string
  handle: ServerHandle
  /** The configured backlog. */
  backlog: number
  clock: Clock
  logger: Logger
  /** Makes a duplicate pass its connections to the listener. */
  listen(duplicate: ServerHandle, backlog: number): void
}

export class ParallelAccept {
  readonly #options: ParallelAcceptOptions
  /** The duplicates that have arrived so far, or null if none are wanted. */
  #duplicates: ServerHandle[] | null = null
  #acceptedInTurn = 0
  /** The number of connections accepted in consecutive turns, and when the first of them was accepted. */
  #streak = 0
  #streakSinceMs = 0
  #hadBurst = false
  readonly #expiry: BackgroundTask
  /** Ends the child process, and resolves when neither it nor its channel holds the socket any more. */
  #endChild: () => Promise<void> = async () => {}
  readonly #onTurn = this.#endTurn.bind(this)

  constructor(options: ParallelAcceptOptions) {
    this.#options = options
    this.#expiry = new BackgroundTask(options.clock, () => {
      if (this.#hadBurst) return void this.#keep()
      this.#closeDuplicates()
      options.handle.listen?.(options.backlog)
    })
  }

  /** Called for each accepted connection. */
  accepted(): void {
    this.#acceptedInTurn++
    if (this.#streak++ > 0) return
    this.#streakSinceMs = this.#options.clock.monotonic()
    setImmediate(this.#onTurn)
  }

  /** Resolves when all duplicates are closed, including those that the child process has not sent yet. */
  close(): Promise<void> {
    this.#expiry.stop()
    this.#closeDuplicates()
    return this.#endChild()
  }

  #endTurn(): void {
    const accepted = this.#acceptedInTurn
    this.#acceptedInTurn = 0
    this.#hadBurst ||= accepted >= BURST_MIN
    if (accepted === 0 || this.#streak >= FAST_ACCEPTS) this.#streak = 0
    if (this.#streak === 0) return
    setImmediate(this.#onTurn)
    // One long turn is a pause of the process, not a queue.
    const isBehind = this.#streak > BURST_MIN && this.#options.clock.monotonic() - this.#streakSinceMs >= BEHIND_MS
    if (isBehind && this.#duplicates === null && !this.#expiry.isStopped) this.#duplicate()
  }

  #duplicate(): void {
    const { handle, name, logger } = this.#options
    const duplicates: ServerHandle[] = (this.#duplicates = [])
    const failed = (error: Error) =>
      logger.warn({ listener: name, error: error.message }, 'Cannot speed up accepting: new connections may time out')
    this.#keep()
    try {
      const child = spawn(process.execPath, ['-e', ECHO], {
        stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
        timeout: ECHO_MS_MAX,
      })
      const ended = new Promise<void>((resolve) => child.once('close', () => resolve()))
      this.#endChild = () => {
        child.kill('SIGKILL')
        return ended
      }
      child.on('error', (error) => this.#expiry.isStopped || failed(error))
      child.on('message', (_count, duplicate) => this.#listen(duplicate as unknown as ServerHandle, duplicates))
      if (sendListening(child, DUPLICATES, handle)) return
      void this.#endChild()
      failed(new Error('this version of Node.js cannot send a bare handle to another process'))
    } catch (error) {
      failed(error as Error)
    }
  }

  #listen(handle: ServerHandle | undefined, duplicates: ServerHandle[]): void {
    if (handle === undefined) return
    if (duplicates !== this.#duplicates) return handle.close()
    duplicates.push(handle)
    this.#options.listen(handle, Math.min(BACKLOG_MAX, this.#options.backlog))
  }

  #keep(): void {
    this.#hadBurst = false
    this.#expiry.wake(KEEP_MS)
  }

  #closeDuplicates(): void {
    for (const duplicate of this.#duplicates ?? []) duplicate.close()
    this.#duplicates = null
  }
}
