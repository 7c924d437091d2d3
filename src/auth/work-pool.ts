import { BrokerError } from '../base/errors.ts'
import type { Clock } from '../base/time/clock.ts'

export interface WorkPoolOptions {
  clock: Clock
  /** Maximum concurrent jobs. */
  runningMax: number
  /** Maximum queued jobs. */
  waitingMax: number
  /** A job that was queued for longer than this is rejected, because its client has timed out or left. */
  waitMsMax: number
  /** True if jobs can hang. An owner then leaves the last eighth of the slots to those with fewer jobs. */
  hasReserve?: boolean
}

interface Job {
  owner: string
  sinceMs: number
  start(): void
  refuse(): void
}

/**
 * Limits the concurrent work of logins, such as password hashes, and schedules it round-robin among owners, such as tenants.
 *
 * When the queue is full, the newest job of the owner with the longest queue is rejected. A login storm in one tenant
 * therefore delays another tenant's login by only one turn.
 */
export class WorkPool {
  running = 0
  waiting = 0
  doneTotal = 0
  refusedTotal = 0
  readonly #options: WorkPoolOptions
  /**
   * The jobs that wait to run, in one queue per owner. The map's order is the order in which
   * the owners take turns. Empty queues are removed.
   */
  readonly #queues = new Map<string, Job[]>()
  readonly #runningByOwner = new Map<string, number>()

  constructor(options: WorkPoolOptions) {
    this.#options = options
  }

  /**
   * Runs `work` when its turn comes. Rejects with OVERLOADED if the queue is full or the wait was too long.
   * @param kind each kind of an owner's jobs has a queue of its own
   */
  run<Result>(owner: string, work: () => Promise<Result>, kind = ''): Promise<Result> {
    return new Promise((resolve, reject) => {
      const finish = (): void => {
        this.#count(owner, -1)
        this.doneTotal++
        this.#next()
      }
      this.#admit(`${kind}\0${owner}`, {
        owner,
        sinceMs: this.#options.clock.monotonic(),
        start: () => {
          this.#count(owner, 1)
          work().then(resolve, reject).finally(finish)
        },
        refuse: () => {
          this.refusedTotal++
          reject(
            new BrokerError('OVERLOADED', 'Cannot check the password: too many logins are queued; try again later'),
          )
        },
      })
    })
  }

  #count(owner: string, change: number): void {
    const running = (this.#runningByOwner.get(owner) ?? 0) + change
    this.running += change
    if (running === 0) this.#runningByOwner.delete(owner)
    else this.#runningByOwner.set(owner, running)
  }

  #mayStart({ owner }: Job): boolean {
    const { runningMax, hasReserve } = this.#options
    const free = runningMax - this.running
    const reserve = hasReserve ? Math.ceil(runningMax / 8) : 0
    return free > reserve || free > (this.#runningByOwner.get(owner) ?? 0)
  }

  #admit(owner: string, job: Job): void {
    if (this.#mayStart(job)) {
      job.start()
      return
    }
    if (this.waiting >= this.#options.waitingMax && !this.#evictForOwner(owner)) {
      job.refuse()
      return
    }
    const queue = this.#queues.get(owner)
    if (queue) queue.push(job)
    else this.#queues.set(owner, [job])
    this.waiting++
  }

  /**
   * Frees a place in the full queue for `owner`, by rejecting the newest job of the owner
   * with the most jobs. Returns false, and rejects nothing, if no other has at least two more jobs than `owner`.
   */
  #evictForOwner(owner: string): boolean {
    let longest = owner
    let length = this.#queues.get(owner)?.length ?? 0
    for (const [other, queue] of this.#queues) {
      if (queue.length > length + (longest === owner ? 1 : 0)) {
        longest = other
        length = queue.length
      }
    }
    if (longest === owner) return false
    this.#take(longest, 'latest').refuse()
    return true
  }

  #next(): void {
    // A queue that has had its turn moves to the end of the map, where this loop meets it again.
    for (const [owner, queue] of this.#queues) {
      if (this.running === this.#options.runningMax) return
      if (!this.#mayStart(queue[0]!)) continue
      const job = this.#take(owner, 'first')
      const waitedMs = this.#options.clock.monotonic() - job.sinceMs
      if (waitedMs > this.#options.waitMsMax) job.refuse()
      else job.start()
    }
  }

  /**
   * Removes and returns the first or the latest of an owner's queued jobs. Taking the first job uses
   * up the owner's turn, so it moves to the end of the round-robin order.
   */
  #take(owner: string, which: 'first' | 'latest'): Job {
    const queue = this.#queues.get(owner)!
    const job = which === 'first' ? queue.shift()! : queue.pop()!
    this.waiting--
    if (which === 'first' || queue.length === 0) this.#queues.delete(owner)
    if (which === 'first' && queue.length > 0) this.#queues.set(owner, queue)
    return job
  }
}
