/**
 * Runs the broadcasts to persistent sessions, one slice at a time. The slices in flight are bounded for the whole
 * process, because other clients' writes wait behind them. Tenants take turns, and so do the broadcasts of one tenant.
 */

import { TenantFairQueue } from '../../base/collections/fair-queue.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Dist, MatchedInbox, SessionWalk } from '../../dist/index.ts'
import { WriteWindow } from '../../kv/flow/write-window.ts'
import { type BroadcastSizes, currentBroadcastSizes } from '../../model/broadcast.ts'
import type { TenantId } from '../../model/ids.ts'
import { isOverQuota, QueueFull } from '../../model/refusals.ts'
import { crossed, reaches, thresholds } from '../../model/thresholds.ts'
import { SURPLUS_LIMIT } from './heavy-publishes.ts'

const WINDOW = 'broadcasts'

export interface BroadcastMessage {
  /** Delivers the message to one slice. `done` is called once, possibly before this returns. */
  send(sessions: readonly MatchedInbox[], done: (error: Error | null) => void): void
  /** Called once, when no slice is in flight any more. */
  ended(error: Error | null): void
}

export interface Broadcast {
  readonly tenant: TenantId
  readonly walk: SessionWalk
  /** True for QoS 1 and 2, whose sessions may be read only from current routes. */
  readonly needsLease: boolean
  /** Each session gets them in this order. More may be added in the step that starts the broadcast. */
  readonly messages: readonly BroadcastMessage[]
  /** Called after all messages have ended. */
  ended(): void
}

interface Job {
  readonly tenant: TenantId
  readonly broadcast: Broadcast
  inFlight: number
  /** True while it waits for its turn or for the match lease. */
  isWaiting: boolean
  error: Error | null
  isStopped: boolean
}

export interface BroadcastParts {
  clock: Clock
  scheduler: Scheduler
  dist: Pick<Dist, 'hasMatchLease' | 'awaitMatchLease'>
  broadcastSizes?: BroadcastSizes | undefined
}

export class SessionBroadcasts {
  readonly #dist: BroadcastParts['dist']
  readonly #scheduler: Scheduler
  readonly #slice: number
  readonly #window: WriteWindow
  readonly #turns = new TenantFairQueue<Job>()

  constructor({ clock, scheduler, dist, broadcastSizes = currentBroadcastSizes() }: BroadcastParts) {
    this.#dist = dist
    this.#scheduler = scheduler
    this.#slice = broadcastSizes.slice
    this.#window = new WriteWindow(clock, scheduler, {
      writesMax: thresholds.allSlicesMax,
      stalledMs: SURPLUS_LIMIT.stalledMs,
    })
  }

  /** Its first slice is sent in a later step. */
  start(broadcast: Broadcast): void {
    this.#continue({
      tenant: broadcast.tenant,
      broadcast,
      inFlight: 0,
      isWaiting: false,
      error: null,
      isStopped: false,
    })
  }

  #continue(job: Job): void {
    if (job.isWaiting) return
    const { broadcast } = job
    if (job.isStopped || broadcast.walk.isDone) {
      if (job.inFlight > 0) return
      broadcast.walk.close()
      for (const message of broadcast.messages) message.ended(job.error)
      broadcast.ended()
    } else if (!reaches('ownSlicesMax', job.inFlight)) {
      job.isWaiting = true
      const resume = () => {
        if (this.#window.isFull(WINDOW)) crossed('allSlicesMax')
        this.#turns.push(job)
        this.#window.wait(WINDOW, this.#takeTurn)
      }
      if (this.#scheduler.isCrowded(job.tenant)) this.#scheduler.add('live', { tenant: job.tenant, resume })
      else resume()
    }
  }

  readonly #takeTurn = (): void => {
    const job = this.#turns.take()
    const proceed = (error: Error | null) => {
      this.#record(job, error)
      if (!job.isStopped) this.#send(job)
      job.isWaiting = false
      this.#continue(job)
    }
    if (job.isStopped || !job.broadcast.needsLease || this.#dist.hasMatchLease(job.tenant)) proceed(null)
    else this.#dist.awaitMatchLease(job.tenant, 0, proceed)
  }

  #send(job: Job): void {
    job.inFlight++
    this.#window.add(WINDOW, 1)
    const { walk, messages } = job.broadcast
    const sessions = walk.next(this.#slice)
    if (!walk.isDone) crossed('broadcastSlice')
    let unfinished = messages.length
    const done = (error: Error | null) => {
      this.#record(job, error)
      if (--unfinished > 0) return
      job.inFlight--
      this.#window.remove(WINDOW, 1)
      this.#continue(job)
    }
    for (const message of messages) message.send(sessions, done)
  }

  /**
   * A lack of space concerns only some sessions, so the others still get the message. Any other failure means that the
   * session store was unavailable for as long as a publish waits. The publisher then repeats the message, and further
   * slices could arrive after its later ones.
   */
  #record(job: Job, error: Error | null): void {
    if (error === null || job.isStopped) return
    job.isStopped = !(error instanceof QueueFull || isOverQuota(error))
    // A temporary failure outranks a quota, because its origin retries.
    if (job.error === null || job.isStopped || error instanceof QueueFull) job.error = error
  }
}
