import { Fifo } from '../../base/collections/fifo.ts'
import type { TenantId } from '../../model/ids.ts'
import type { Message } from '../../model/message.ts'
import type { QueueFull } from '../../model/refusals.ts'
import { reaches } from '../../model/thresholds.ts'
import type { BroadcastMessage } from './session-broadcasts.ts'

type Sender = Pick<Message, 'publisher' | 'topic'>

/** A message that has passed the quotas, and that no receiver has yet. */
export interface WaitingDelivery {
  readonly message: Message
  /** True if its publisher waits for the outcome, and repeats the message after a failure. */
  readonly mayFail: boolean
  /** Checks its queues again, because those with backpressure may have filled meanwhile. */
  fullQueue(): QueueFull | null
  /** Delivers the message, or fails it if `error` is not null. It is called once. */
  end(error: Error | null): void
}

export type AwaitTurn = (tenant: TenantId, message: Message, done: (error: Error | null) => void) => void

interface Lane {
  readonly tenant: TenantId
  readonly key: string
  /** A function is called when everything before it has been delivered. */
  waiting: Fifo<WaitingDelivery | (() => void)>
  isBroadcasting: boolean
  isAwaitingTurn: boolean
  /** The messages of the running broadcast, if others may share its walk. */
  shared: BroadcastMessage[] | null
}

/**
 * Keeps a publisher's later messages behind its broadcast to persistent sessions. A publisher has a lane only while such
 * messages exist. Its in-flight limits bound the lane.
 */
export class PublisherLanes {
  readonly #lanes = new Map<string, Lane>()
  readonly #awaitTurn: AwaitTurn

  constructor(awaitTurn: AwaitTurn) {
    this.#awaitTurn = awaitTurn
  }

  /** Whether a new message must {@link wait}. Hot path. */
  isBusy(tenant: TenantId, publisher: string, topic: string): boolean {
    return this.#lanes.size > 0 && this.#lanes.has(keyOf(tenant, { publisher, topic }))
  }

  wait(tenant: TenantId, delivery: WaitingDelivery): void {
    this.#lanes.get(keyOf(tenant, delivery.message))!.waiting.push(delivery)
  }

  /**
   * Records that a broadcast begins. Call the result in a later turn, when it has ended.
   * @param shared its messages, if the QoS 0 messages that already wait for the same topic may {@link join} them
   */
  begin(tenant: TenantId, sender: Sender, shared: BroadcastMessage[] | null): () => void {
    const key = keyOf(tenant, sender)
    const lane = this.#lanes.get(key) ?? newLane(tenant, key)
    this.#lanes.set(key, lane)
    lane.isBroadcasting = true
    lane.shared = shared
    return () => {
      lane.isBroadcasting = false
      lane.shared = null
      this.#drain(lane)
    }
  }

  /** Adds a message that has left its lane to the broadcast that has just begun there. Returns false if there is none. */
  join(tenant: TenantId, sender: Sender, message: BroadcastMessage): boolean {
    const shared = this.#lanes.get(keyOf(tenant, sender))?.shared
    shared?.push(message)
    return shared != null
  }

  /** Fails the waiting messages after an earlier one has failed. They would otherwise overtake its repeat. */
  fail(tenant: TenantId, sender: Sender, error: Error): void {
    const lane = this.#lanes.size === 0 ? undefined : this.#lanes.get(keyOf(tenant, sender))
    if (lane === undefined) return
    const { waiting } = lane
    const failed: WaitingDelivery[] = []
    lane.waiting = new Fifo()
    for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
      if (typeof next !== 'function' && next.mayFail) failed.push(next)
      else lane.waiting.push(next)
    }
    for (const delivery of failed) delivery.end(error)
  }

  /** Resolves when the client's messages so far have left the lane. Null if it has none. */
  flushed(tenant: TenantId, publisher: string): Promise<void> | null {
    const lane = this.#lanes.get(keyOf(tenant, { publisher, topic: '' }))
    return lane === undefined ? null : new Promise((resolve) => lane.waiting.push(resolve))
  }

  #drain(lane: Lane): void {
    while (!lane.isBroadcasting && !lane.isAwaitingTurn) {
      const first = lane.waiting.peek()
      if (first === undefined) return void this.#lanes.delete(lane.key)
      if (typeof first === 'function') {
        lane.waiting.shift()
        first()
        continue
      }
      let isLater = false
      const resume = () => {
        lane.isAwaitingTurn = false
        if (isLater) this.#drain(lane)
      }
      lane.isAwaitingTurn = true
      this.#awaitTurn(lane.tenant, first.message, (error) => {
        const full = error === null && first.mayFail ? first.fullQueue() : null
        if (full?.wait) return void full.wait(resume)
        const failure = error ?? full
        if (failure !== null) this.fail(lane.tenant, first.message, failure)
        if (lane.waiting.peek() === first) {
          lane.waiting.shift()
          first.end(null)
          releaseSharers(lane, first.message.topic)
        }
        resume()
      })
      isLater = true
    }
  }
}

/**
 * A session is looked up and written to once for all messages of a walk, so a publisher that is ahead catches up. They
 * join in the step that began the broadcast, because its sessions are then still theirs.
 */
function releaseSharers(lane: Lane, topic: string): void {
  for (let count = 1; lane.shared !== null; count++) {
    const next = lane.waiting.peek()
    if (typeof next !== 'object' || next.message.qos > 0 || next.message.retain || next.message.topic !== topic) return
    if (reaches('walkMessagesMax', count)) return
    lane.waiting.shift()
    next.end(null)
  }
}

function newLane(tenant: TenantId, key: string): Lane {
  return { tenant, key, waiting: new Fifo(), isBroadcasting: false, isAwaitingTurn: false, shared: null }
}

/** The broker's own messages, and API calls without a client id, have many senders. They keep their order by topic. */
function keyOf(tenant: TenantId, { publisher, topic }: Sender): string {
  return publisher === '' ? `${tenant}\0\0${topic}` : `${tenant}\0${publisher}`
}
