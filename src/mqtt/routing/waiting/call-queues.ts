import { bufferCapacity, heapCapacity } from '../../../base/collections/capacity.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type Entry, PublisherQueue } from './publisher-queue.ts'
import { Wait } from './wait.ts'

/** The limits on the calls that wait behind others in this process. */
const WAITING_MAX = 100_000
const WAITING_BYTES_MAX = 256 * 1024 * 1024

/** A closed connection's claim on its client id. */
export interface Hold {
  /** Notifies that connection that a publish waits for it, so that it waits for no rate. */
  awaited(): void
}

export interface Call extends Entry {
  readonly bytes: number
  discard(error: Error): void
}

/**
 * The queues of the publishers that have no connection, by name: a batch, a connector, a tenant's delayed messages, or a
 * client id for its wills. A queue exists only while something is in it.
 *
 * A closed connection whose publishes still wait *holds* the queue of its client id, in every process. That keeps the
 * client's will and its next connection behind them.
 */
export class CallQueues {
  readonly #queues = new Map<string, PublisherQueue>()
  readonly #holds = new Map<string, Set<Hold>>()
  #waiting = 0
  #waitingBytes = 0
  #whenIdle: (() => void)[] = []

  push(tenant: TenantId, name: string, call: Call): void {
    const key = keyOf(tenant, name)
    const isFull = this.#waiting >= heapCapacity(WAITING_MAX) || this.#waitingBytes >= bufferCapacity(WAITING_BYTES_MAX)
    if (isFull && this.#queues.has(key))
      return call.discard(new BrokerError('OVERLOADED', 'Cannot publish: too many messages are waiting; retry later'))
    this.#count(call, 1)
    const entry: Entry = {
      mayJoin: (broadcast) => call.mayJoin?.(broadcast) === true,
      readAhead: () => call.readAhead?.(),
      attempt: (queue) => {
        call.hasWaited = entry.hasWaited === true
        const wait = call.attempt(queue)
        if (wait === null) this.#count(call, -1)
        return wait
      },
    }
    this.#queueOf(key).push(entry)
    if (this.#holds.size > 0) for (const hold of this.#holds.get(key) ?? []) hold.awaited()
  }

  /** Keeps everything that is queued for the client id from now on waiting, until the returned function is called. */
  hold(tenant: TenantId, clientId: string, awaited: Hold['awaited']): () => void {
    let release: (() => void) | null = null
    const released = new Wait('earlier-connection', (resume) => void (release = resume))
    const key = keyOf(tenant, clientId)
    const hold = { awaited }
    const holds = this.#holds.get(key) ?? new Set()
    this.#holds.set(key, holds.add(hold))
    this.#queueOf(key).push({ attempt: () => (holds.has(hold) ? released : null) })
    return () => {
      if (!holds.delete(hold)) return
      if (holds.size === 0) this.#holds.delete(key)
      release?.()
    }
  }

  holdsOf(tenant: TenantId, clientId: string): Hold[] {
    return [...(this.#holds.get(keyOf(tenant, clientId)) ?? [])]
  }

  isHeld(tenant: TenantId, clientId: string): boolean {
    return this.#holds.size > 0 && this.#holds.has(keyOf(tenant, clientId))
  }

  /** Resolves when what is now in the queue of a client id has left it. Null if there is nothing. */
  flushed(tenant: TenantId, clientId: string): Promise<void> | null {
    const queue = this.#queues.size === 0 ? undefined : this.#queues.get(keyOf(tenant, clientId))
    if (queue === undefined) return null
    return new Promise((resolve) => {
      const attempt = () => {
        resolve()
        return null
      }
      queue.push({ attempt })
    })
  }

  /** Attempts the calls that wait for a rate again, because a stop refuses them. */
  retryRated(): void {
    for (const queue of [...this.#queues.values()]) if (queue.waitsFor === 'storage-rate') queue.retry()
  }

  /** Resolves when no call waits. Null if none does. */
  idle(): Promise<void> | null {
    return this.#waiting === 0 ? null : new Promise((resolve) => this.#whenIdle.push(resolve))
  }

  #queueOf(key: string): PublisherQueue {
    const known = this.#queues.get(key)
    if (known !== undefined) return known
    const queue = new PublisherQueue({ advanced: () => void (queue.isEmpty && this.#queues.delete(key)) })
    this.#queues.set(key, queue)
    return queue
  }

  #count({ bytes }: Call, change: 1 | -1): void {
    this.#waiting += change
    this.#waitingBytes += change * bytes
    if (this.#waiting === 0) for (const resolve of this.#whenIdle.splice(0)) resolve()
  }
}

function keyOf(tenant: TenantId, name: string): string {
  return `${tenant}\0${name}`
}
