/**
 * Runs the broadcasts to persistent sessions, one slice at a time. The slices in flight are bounded for the whole
 * process, because other clients' writes wait behind them. Tenants take turns, and so do the broadcasts of one tenant.
 *
 * A publisher that is ahead has several messages in one broadcast. A session is then looked up and written to once for
 * all of them, as it is for pipelined messages to a small fleet.
 */

import { TenantFairQueue } from '../../../base/collections/fair-queue.ts'
import type { Scheduler } from '../../../base/scheduling/scheduler.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { Dist } from '../../../dist/index.ts'
import type { Inbox } from '../../../inbox/index.ts'
import { WriteWindow } from '../../../kv/flow/write-window.ts'
import { type BroadcastSizes, currentBroadcastSizes } from '../../../model/broadcast.ts'
import type { TenantId } from '../../../model/ids.ts'
import type { Message } from '../../../model/message.ts'
import { isOverQuota, QueueFull } from '../../../model/refusals.ts'
import { crossed, exceeds, reaches, thresholds } from '../../../model/thresholds.ts'
import type { PublishContext } from '../publish-completion.ts'
import { SURPLUS_LIMIT } from '../waiting/heavy-publishes.ts'
import type { Wait } from '../waiting/wait.ts'
import { Broadcast, type BroadcastMessage } from './broadcast.ts'
import { BroadcastTopics } from './broadcast-topics.ts'

const WINDOW = 'broadcasts'
/** A slice has this many times its size in writes at most. With more stored messages, it has fewer sessions. */
const STORED_PER_SLICE = 4
/** The most that the copies in one slice take, unless they are for a single session. */
const SLICE_BYTES_MAX = 2 * 1024 * 1024

export interface BroadcastParts {
  clock: Clock
  scheduler: Scheduler
  dist: Pick<Dist, 'hasMatchLease' | 'awaitMatchLease' | 'match'>
  inbox: Pick<Inbox, 'fullQueues'>
  broadcastSizes?: BroadcastSizes | undefined
}

export class SessionBroadcasts {
  readonly #parts: BroadcastParts
  readonly #slice: number
  readonly #window: WriteWindow
  readonly #turns = new TenantFairQueue<Broadcast>()
  readonly #topics = new BroadcastTopics<Broadcast>()
  readonly #running = new Set<Broadcast>()

  constructor(parts: BroadcastParts) {
    this.#parts = parts
    this.#slice = (parts.broadcastSizes ?? currentBroadcastSizes()).slice
    this.#window = new WriteWindow(parts.clock, parts.scheduler, {
      writesMax: thresholds.allSlicesMax,
      stalledMs: SURPLUS_LIMIT.stalledMs,
    })
  }

  /** Returns what a message must wait for because its topic has a broadcast, or null. Hot path. */
  obstacle(tenant: TenantId, topic: string, { broadcast = null, arrival = Infinity }: PublishContext): Wait | null {
    return this.#topics.obstacle(tenant, topic, broadcast, arrival)
  }

  /** Whether a publisher's next message can be added to the broadcast that it has just begun. */
  mayJoin(broadcast: Broadcast, { topic, qos }: Message): boolean {
    const { dist, inbox } = this.#parts
    const { unlisted } = dist.match(broadcast.tenant, topic)
    // A queue that is nearly full has its space checked for each message, by the outcome of the one before.
    if (unlisted === null || (qos > 0 && inbox.fullQueues.watches(broadcast.tenant))) return false
    // QoS 0 bypasses a session's queue, and would overtake a write that has not committed.
    if (qos === 0 && broadcast.messages.at(-1)!.message.needsLease) return false
    if (reaches('walkMessagesMax', broadcast.messages.length)) return false
    return broadcast.copies === 0 || !exceeds('walkCopiesMax', broadcast.copies + unlisted.subscriptions)
  }

  /** Adds a message to the broadcast in `context`, or begins one there. Its first slice is sent in a later step. */
  add(tenant: TenantId, message: BroadcastMessage, context: PublishContext): void {
    const broadcast = (context.broadcast ??= new Broadcast(tenant))
    broadcast.messages.push({ message, part: broadcast.walk.add(message.sessions), error: null })
    if (message.isStored) {
      broadcast.stored++
      broadcast.bytes += message.bytes
      broadcast.copies += message.sessions.subscriptions
    }
    // An output that a rule has held back cannot wait for its topic in a queue, so its broadcast waits instead.
    const earlier = this.#topics.take(tenant, message.topic, broadcast)
    if (earlier !== null && earlier !== broadcast) broadcast.earlier.add(earlier)
    if (broadcast.messages.length === 1) this.start(broadcast)
  }

  start(broadcast: Broadcast): void {
    this.#running.add(broadcast)
    this.#continue(broadcast)
  }

  /** Resolves when one of the running broadcasts has ended. Null if there is none. */
  progress(): Promise<void> | null {
    const [first] = this.#running
    return first === undefined ? null : new Promise((resolve) => first.whenEnded(resolve))
  }

  #continue(job: Broadcast): void {
    if (job.isWaiting || job.hasEnded) return
    const { scheduler } = this.#parts
    if (job.failure !== null || (job.walk.isDone && job.hasBegun)) {
      if (job.inFlight === 0) this.#end(job)
    } else if (!reaches('ownSlicesMax', job.inFlight)) {
      job.isWaiting = true
      const resume = () => {
        if (this.#window.isFull(WINDOW)) crossed('allSlicesMax')
        this.#turns.push(job)
        this.#window.wait(WINDOW, this.#takeTurn)
      }
      if (scheduler.isCrowded(job.tenant)) scheduler.add('live', { tenant: job.tenant, resume })
      else resume()
    }
  }

  #end(job: Broadcast): void {
    job.walk.close()
    this.#running.delete(job)
    for (const { message, error } of job.messages) message.ended(job.failure ?? error)
    const topics = new Set(job.messages.map(({ message }) => message.topic))
    this.#topics.release(job.tenant, topics, job, () => job.end())
  }

  readonly #takeTurn = (): void => {
    const { dist } = this.#parts
    const job = this.#turns.take()
    const later = () => {
      job.isWaiting = false
      this.#continue(job)
    }
    const proceed = (error: Error | null) => {
      job.failure ??= error
      if (job.failure === null) this.#send(job)
      later()
    }
    const [earlier] = job.earlier
    if (earlier !== undefined) {
      job.earlier.delete(earlier)
      return earlier.whenEnded(later)
    }
    const needsLease = job.failure === null && job.messages.some(({ message }) => message.needsLease)
    if (!needsLease || dist.hasMatchLease(job.tenant)) proceed(null)
    else dist.awaitMatchLease(job.tenant, 0, proceed)
  }

  #send(job: Broadcast): void {
    job.hasBegun = true
    job.inFlight++
    this.#window.add(WINDOW, 1)
    const byCount = this.#slice / Math.max(1, job.stored / STORED_PER_SLICE)
    job.walk.advance(Math.ceil(Math.min(byCount, SLICE_BYTES_MAX / job.bytes)))
    if (!job.walk.isDone) crossed('broadcastSlice')
    let unfinished = job.messages.length
    for (const each of job.messages) {
      each.message.send(each.part.slice, (error) => {
        if (error !== null) record(job, each, error)
        if (--unfinished > 0) return
        job.inFlight--
        this.#window.remove(WINDOW, 1)
        this.#continue(job)
      })
    }
  }
}

/**
 * A lack of space concerns only some sessions, so the others still get the message. Any other failure means that the
 * session store was unavailable for as long as a publish waits. The publisher then repeats the message, and further
 * slices could arrive after its later ones.
 */
function record(job: Broadcast, message: { error: Error | null }, error: Error): void {
  // A temporary failure outranks a quota, because its origin retries.
  if (error instanceof QueueFull) message.error = error
  else if (isOverQuota(error)) message.error ??= error
  else job.failure ??= error
}
