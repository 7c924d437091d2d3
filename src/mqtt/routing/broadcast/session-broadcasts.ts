/**
 * Runs the broadcasts to persistent sessions, one slice at a time. The slices in flight are bounded for the whole
 * process, because other clients' writes wait behind them. Tenants take turns, and so do the broadcasts of one tenant.
 *
 * When a broadcast ends, the messages that have waited for it start the next one together, from any publisher. A
 * session is then looked up and written to once for all of them, as it is for pipelined messages to a small fleet. They
 * join in one step, so they all see the same subscriptions, and no message waits for company.
 */

import { TenantFairQueue } from '../../../base/collections/fair-queue.ts'
import type { Scheduler } from '../../../base/scheduling/scheduler.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { Dist } from '../../../dist/index.ts'
import { type BroadcastSizes, currentBroadcastSizes } from '../../../domain/broadcast.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import { isOverQuota, QueueFull } from '../../../domain/refusals.ts'
import { crossed, exceeds, reaches, thresholds } from '../../../domain/thresholds.ts'
import type { Inbox } from '../../../inbox/index.ts'
import { WriteWindow } from '../../../kv/flow/write-window.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import type { PublishContext } from '../publish-completion.ts'
import { isLargeFanout } from '../sessions/listed-sessions.ts'
import { SURPLUS_LIMIT } from '../waiting/heavy-publishes.ts'
import type { Wait } from '../waiting/wait.ts'
import { Broadcast, type BroadcastMessage } from './broadcast.ts'
import { BroadcastTopics } from './broadcast-topics.ts'

const WINDOW = 'broadcasts'
/** A slice has this many times its size in writes at most. With more stored messages, it has fewer sessions. */
const STORED_PER_SLICE = 4
/** The most that the copies in one slice take, unless they are for a single session. */
const SLICE_BYTES_MAX = 2 * 1024 * 1024

/** A message or a packet. */
type Candidate = Pick<Message, 'topic' | 'qos'> & (Pick<Message, 'payload' | 'properties'> | { contentBytes: number })

export interface BroadcastParts {
  clock: Clock
  scheduler: Scheduler
  dist: Pick<Dist, 'hasMatchLease' | 'awaitMatchLease' | 'match'>
  inbox: Pick<Inbox, 'fullQueues'>
  settings: SettingsSource
  broadcastSizes?: BroadcastSizes | undefined
}

export class SessionBroadcasts {
  readonly #parts: BroadcastParts
  readonly #slice: number
  readonly #window: WriteWindow
  readonly #turns = new TenantFairQueue<Broadcast>()
  readonly #topics = new BroadcastTopics()
  readonly #running = new Set<Broadcast>()
  /** While the messages that have waited for a broadcast go on: the broadcasts that they have started. */
  #opened: Broadcast[] | null = null

  constructor(parts: BroadcastParts) {
    this.#parts = parts
    this.#slice = (parts.broadcastSizes ?? currentBroadcastSizes()).slice
    this.#window = new WriteWindow(parts.clock, parts.scheduler, {
      writesMax: thresholds.allSlicesMax,
      stalledMs: SURPLUS_LIMIT.stalledMs,
    })
  }

  /**
   * Returns what a message must wait for because its topic has a broadcast, or null. If it can join that one instead, this
   * puts it in `context`. Hot path.
   */
  obstacle(tenant: TenantId, message: Candidate, context: PublishContext): Wait | null {
    const holder = this.#topics.holderOf(tenant, message.topic)
    // A publisher's messages are in one broadcast at a time, or they would lose their order across topics.
    const joins = holder !== null && (context.broadcast ?? holder) === holder && this.#hasSpace(holder, message)
    const wait = this.#topics.obstacle(tenant, message.topic, joins, context.arrival ?? Infinity)
    if (joins && wait === null && context.broadcast !== holder) {
      holder.isShared = true
      context.broadcast = holder
    }
    return wait
  }

  /**
   * Whether a publisher's next message goes to the publish stage before the end of its broadcast. It then joins that, or
   * keeps its place among the messages that wait for the topic.
   */
  mayJoin(broadcast: Broadcast, message: Message): boolean {
    const isOnItsTopic = this.#topics.holderOf(broadcast.tenant, message.topic) === broadcast
    // The other publishers in a shared broadcast would have to wait for a topic that is not theirs.
    return isOnItsTopic ? broadcast.isOpen : !broadcast.isShared && this.#hasSpace(broadcast, message)
  }

  /** Whether a message is a broadcast, and can be added to this one. */
  #hasSpace(broadcast: Broadcast, message: Candidate): boolean {
    const { tenant } = broadcast
    const sessions = broadcast.isOpen ? this.#sessionsOf(tenant, message) : 0
    // A queue that is nearly full has its space checked for each message, by the outcome of the one before.
    if (sessions === 0 || (message.qos > 0 && this.#parts.inbox.fullQueues.watches(tenant))) return false
    if (reaches('walkMessagesMax', broadcast.messages.length)) return false
    return broadcast.copies === 0 || !exceeds('walkCopiesMax', broadcast.copies + sessions)
  }

  /** Whether a broadcast is ending, and the message will only start the next one, join it or wait for it. */
  isReleased(tenant: TenantId, message: Message): boolean {
    if (this.#opened === null) return false
    return this.#topics.holderOf(tenant, message.topic) !== null || this.#sessionsOf(tenant, message) > 0
  }

  /** Returns the number of sessions in a message's walk, or 0 if it is no broadcast. */
  #sessionsOf(tenant: TenantId, message: Candidate): number {
    const entry = this.#parts.dist.match(tenant, message.topic)
    if (entry.unlisted !== null) return entry.unlisted.subscriptions
    const bytes = 'contentBytes' in message ? message.contentBytes : message.payload.length + message.properties.length
    const isStored = message.qos > 0 || this.#parts.settings.of(tenant).queueQos0
    return isStored && isLargeFanout(entry, bytes) ? entry.inboxes.length : 0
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
    broadcast.isOpen = this.#opened !== null
    this.#opened?.push(broadcast)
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
    const outer = this.#opened
    this.#opened = []
    // Its publishers go on first, so that their next messages on its topics take their places among the waiters.
    job.end()
    this.#topics.release(job.tenant, topics, job)
    for (const next of this.#opened) next.isOpen = false
    this.#opened = outer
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
