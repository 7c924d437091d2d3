/** The application behind a consumer's connection. Scripted trials, random simulations and the chaos test all use this model. */
import type { ClientEnvironment } from '../../durability/peer.ts'

/** By default, a worker acknowledges each job immediately. */
export interface WorkHabits<Id> {
  /** The time for one job, or the bounds between which it is drawn for each job. */
  workMs?: number | readonly [min: number, max: number]
  /** The number of jobs that run at the same time. They start in the order of their arrival. Default 1. */
  parallel?: number
  /** The delay between the end of a job and its acknowledgement, during which the next jobs run. */
  lateMs?: number
  /** Acknowledges only when this many jobs are finished. */
  batch?: number
  /** Acknowledges an incomplete batch this long after its first job. Default: never. */
  batchMs?: number
  /** Selects jobs that it neither runs nor acknowledges. `nth` counts the jobs of the connection from 1. */
  omits?: (id: Id, nth: number) => boolean
  /** It runs this job of each connection, counted from 1, but omits its acknowledgement. */
  forgets?: number
  /** Selects jobs that crash it at the end of their time. */
  crashesOn?: (id: Id) => boolean
}

/** One delivery of a job to a worker. The time of an event that has not happened is infinite. */
export interface Attempt<Id> {
  readonly id: Id
  readonly qos: number
  readonly worker: WorkerRecord
  readonly receivedMs: number
  startedMs: number
  finishedMs: number
  acknowledgedMs: number
}

export interface WorkerRecord {
  readonly name: string
  /** When its connection ended. It abandons its jobs then. */
  readonly endedMs: number
}

export interface WorkerOptions<Id> {
  name: string
  habits: WorkHabits<Id>
  around: Pick<ClientEnvironment, 'now' | 'later' | 'random'>
  /** The worker appends to this log, which all workers of a queue share. */
  attempts: Attempt<Id>[]
  /** Breaks the connection. */
  crash(): void
}

interface Job<Id> {
  attempt: Attempt<Id>
  acknowledge(): void
}

export const NEVER = Number.POSITIVE_INFINITY

/** Runs the jobs of one connection. */
export class Worker<Id> implements WorkerRecord {
  readonly name: string
  readonly habits: WorkHabits<Id>
  endedMs = NEVER
  /** The number of jobs that it has received and not acknowledged, and the peak of that number. */
  held = 0
  heldMax = 0
  omitted = 0
  readonly #options: WorkerOptions<Id>
  readonly #waiting: Job<Id>[] = []
  readonly #batch: Job<Id>[] = []
  #received = 0
  #finished = 0
  #running = 0
  /** Finished jobs that wait for `lateMs`. */
  #late = 0
  #paused = false
  #onStopped: (() => void) | null = null

  constructor(options: WorkerOptions<Id>) {
    this.name = options.name
    this.habits = options.habits
    this.#options = options
  }

  /** Whether it starts jobs. */
  get active(): boolean {
    return !this.#paused && this.#onStopped === null && this.endedMs === NEVER
  }

  receive(id: Id, qos: number, acknowledge: () => void): void {
    if (this.endedMs !== NEVER) return
    const receivedMs = this.#options.around.now()
    const attempt = { id, qos, worker: this, receivedMs, startedMs: NEVER, finishedMs: NEVER, acknowledgedMs: NEVER }
    this.#options.attempts.push(attempt)
    this.heldMax = Math.max(this.heldMax, ++this.held)
    if (this.habits.omits?.(id, ++this.#received)) this.omitted++
    else this.#waiting.push({ attempt, acknowledge })
    this.#work()
  }

  /** Starts no job until {@link resume}. Running jobs finish. */
  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    this.#work()
  }

  /** Shuts down as on SIGTERM: finishes and acknowledges the running jobs, starts no other, and then calls `onStopped`. */
  stop(onStopped: () => void): void {
    this.#onStopped = onStopped
    this.#work()
  }

  /** Abandons all jobs, because the connection has ended. */
  end(): void {
    this.endedMs = Math.min(this.endedMs, this.#options.around.now())
  }

  #work(): void {
    const { workMs = 0, parallel = 1 } = this.habits
    const { now, random } = this.#options.around
    while (this.active && this.#running < parallel && this.#waiting.length > 0) {
      const job = this.#waiting.shift()!
      job.attempt.startedMs = now()
      this.#running++
      const ms = typeof workMs === 'number' ? workMs : workMs[0] + random.float() * (workMs[1] - workMs[0])
      this.#after(ms, () => this.#finish(job))
    }
    if (this.#onStopped === null || this.#running + this.#late > 0 || this.endedMs !== NEVER) return
    this.#flush()
    this.end()
    this.#onStopped()
  }

  #finish(job: Job<Id>): void {
    const { crashesOn, forgets, lateMs = 0 } = this.habits
    if (crashesOn?.(job.attempt.id)) {
      this.end()
      return this.#options.crash()
    }
    job.attempt.finishedMs = this.#options.around.now()
    this.#running--
    if (++this.#finished === forgets) return void this.omitted++
    this.#late++
    this.#after(lateMs, () => this.#collect(job))
  }

  #collect(job: Job<Id>): void {
    const { batch = 1, batchMs } = this.habits
    this.#late--
    if (this.#batch.push(job) >= batch) return this.#flush()
    if (this.#batch.length > 1 || batchMs === undefined) return
    this.#after(batchMs, () => {
      if (this.#batch[0] === job) this.#flush()
    })
  }

  #flush(): void {
    for (const { attempt, acknowledge } of this.#batch.splice(0)) {
      attempt.acknowledgedMs = this.#options.around.now()
      this.held--
      acknowledge()
    }
  }

  /** Runs `step` after `ms`, unless the connection has ended by then. Without a delay, it runs synchronously. */
  #after(ms: number, step: () => void): void {
    if (ms === 0) return step()
    this.#options.around.later(ms, () => {
      if (this.endedMs !== NEVER) return
      step()
      this.#work()
    })
  }
}

/** When the worker stopped holding the job. */
export function releasedMs({ acknowledgedMs, worker }: Attempt<unknown>): number {
  return Math.min(acknowledgedMs, worker.endedMs)
}
