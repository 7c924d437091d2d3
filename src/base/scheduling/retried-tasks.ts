import { errorMessage } from '../errors.ts'
import type { Clock } from '../time/clock.ts'
import type { BackgroundTask } from './background-task.ts'

export interface WantedTask {
  /** The time in ms before the first attempt. */
  delayMs: number
  run(): Promise<void>
}

export interface RetriedTasksOptions {
  clock: Clock
  /** Returns why no task can run yet, or null. */
  blocked(): string | null
  /** Reports a task that keeps failing, unless the owner has stopped. */
  warn(task: string, reason: string): void
  /** The background task whose rounds call `reconcile`. It is hurried after each attempt. */
  owner: BackgroundTask
}

interface Task {
  dueMs: number
  warnMs: number
  isRunning: boolean
}

const RETRY_MS = 1_000
/**
 * Minimum interval between warnings about a task that keeps failing. The first warning also waits this long, because
 * failures are normal during start-up.
 */
const WARN_MS = 15_000

/** Runs named background tasks again and again, until their owner no longer wants them. It has no timer of its own. */
export class RetriedTasks {
  readonly #options: RetriedTasksOptions
  readonly #tasks = new Map<string, Task>()

  constructor(options: RetriedTasksOptions) {
    this.#options = options
  }

  /** Starts the wanted tasks that are due, and forgets all others. Call it periodically while any is wanted. */
  reconcile(wanted: ReadonlyMap<string, WantedTask>): void {
    const nowMs = this.#options.clock.monotonic()
    for (const [name, task] of this.#tasks) if (!wanted.has(name) && !task.isRunning) this.#tasks.delete(name)
    for (const [name, { delayMs, run }] of wanted) {
      const task = this.#tasks.getOrInsert(name, {
        dueMs: nowMs + delayMs,
        warnMs: nowMs + delayMs + WARN_MS,
        isRunning: false,
      })
      if (task.isRunning || task.dueMs > nowMs) continue
      const reason = this.#options.blocked()
      if (reason === null) void this.#run(name, task, run)
      else this.#warn(name, task, reason)
    }
  }

  /** Lets the next task with this name start without a retry delay. */
  forget(name: string): void {
    this.#tasks.delete(name)
  }

  async #run(name: string, task: Task, run: WantedTask['run']): Promise<void> {
    task.isRunning = true
    try {
      await run()
    } catch (error) {
      this.#warn(name, task, errorMessage(error))
    }
    task.isRunning = false
    task.dueMs = this.#options.clock.monotonic() + RETRY_MS
    this.#options.owner.hurry()
  }

  #warn(name: string, task: Task, reason: string): void {
    const nowMs = this.#options.clock.monotonic()
    if (nowMs < task.warnMs || this.#options.owner.isStopped) return
    task.warnMs = nowMs + WARN_MS
    this.#options.warn(name, reason)
  }
}
