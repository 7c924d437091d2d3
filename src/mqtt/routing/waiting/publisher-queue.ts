import { Fifo } from '../../../base/collections/fifo.ts'
import type { Broadcast } from '../broadcast/broadcast.ts'
import { Wait, type WaitKind } from './wait.ts'

export interface Entry {
  /** Set by the queue if the entry was not handled as it arrived. */
  hasWaited?: boolean
  /** Handles the entry and returns null, or returns what it must wait for. */
  attempt(queue: PublisherQueue): Wait | null
  /** Whether the entry can share a broadcast that has just begun, instead of waiting for its end. */
  mayJoin?(broadcast: Broadcast): boolean
  /** Called when an earlier entry waits for a read of the retained store, which this one may need too. */
  readAhead?(): void
  /** Called instead of a further attempt. */
  discard?(error: Error): void
}

export interface QueueObserver {
  /** Called with the old and the new wait whenever that changes. */
  waitChanged?(from: Wait | null, to: Wait | null): void
  /** Called after each run, in which entries may have left. */
  advanced?(): void
}

/**
 * One publisher's requests that cannot be handled as they arrive, in order. Only the first has a reason to wait. It leaves
 * when its receivers have it, not when it is acknowledged, so that writes stay pipelined. After a broadcast has left,
 * the next entry waits for its last slice.
 *
 * The queue has no clock and does no I/O. Its owner bounds it.
 */
export class PublisherQueue {
  /** The broadcast that an earlier entry has begun or joined, until it ends. */
  broadcast: Broadcast | null = null
  /** The latest wait that timed out. The entries behind it fail at once, instead of waiting as long in turn. */
  timeout: { kind: WaitKind; error: Error; untilMs: number } | null = null
  readonly #entries = new Fifo<Entry>()
  readonly #observer: QueueObserver
  #wait: Wait | null = null
  #cancelWait: unknown = null
  #pauses = 0
  #isRunning = false
  /** The entry whose attempt is in progress. */
  #attempted: Entry | null = null

  constructor(observer: QueueObserver) {
    this.#observer = observer
  }

  get length(): number {
    return this.#entries.length
  }

  get waitsFor(): WaitKind | null {
    return this.#wait?.kind ?? null
  }

  /** Whether a new request would have nothing ahead of it. */
  get isEmpty(): boolean {
    return this.#entries.length === 0 && this.broadcast === null
  }

  /** Handles the entry now if it is the first and need not wait, and otherwise later. */
  push(entry: Entry): void {
    this.#entries.push(entry)
    this.#run()
    entry.hasWaited = true
  }

  /** Makes later entries wait for a broadcast that the publisher began while the queue was empty. */
  follow(broadcast: Broadcast): void {
    this.broadcast = broadcast
    this.#run()
  }

  /** Stops the queue until {@link resume}. Calls nest. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    if (--this.#pauses === 0) this.#run()
  }

  /** Attempts the first entry again, although its wait has not ended. */
  retry(): void {
    if (typeof this.#cancelWait === 'function') this.#cancelWait()
    this.#setWait(null)
    this.#run()
  }

  has(matches: (entry: Entry) => boolean): boolean {
    return [...this.#entries].some(matches)
  }

  /** Discards the entries that `matches` selects. One whose attempt is in progress is left to finish. */
  discard(error: Error, matches: (entry: Entry) => boolean = () => true): void {
    const first = this.#entries.peek()
    const discarded: Entry[] = []
    for (let left = this.#entries.length; left > 0; left--) {
      const entry = this.#entries.shift()!
      if (entry !== this.#attempted && matches(entry)) discarded.push(entry)
      else this.#entries.push(entry)
    }
    this.#pauses++
    for (const entry of discarded) entry.discard?.(error)
    this.#pauses--
    if (this.#entries.peek() === first) this.#run()
    else this.retry()
  }

  #run(): void {
    if (this.#isRunning) return
    this.#isRunning = true
    while (this.#wait === null) {
      if (this.broadcast?.hasEnded) this.broadcast = null
      const { broadcast } = this
      const first = this.#pauses > 0 ? undefined : this.#entries.peek()
      if (broadcast !== null && first?.mayJoin?.(broadcast) !== true)
        this.#await(new Wait('broadcast', (resume) => broadcast.whenEnded(resume)))
      else if (first === undefined) break
      else this.#attempt(first)
    }
    this.#isRunning = false
    this.#observer.advanced?.()
  }

  #attempt(first: Entry): void {
    this.#attempted = first
    const wait = first.attempt(this)
    this.#attempted = null
    if (wait === null) this.#entries.shift()
    else this.#await(wait)
    if (wait?.kind === 'retained-read') for (const entry of this.#entries) if (entry !== first) entry.readAhead?.()
  }

  #await(wait: Wait): void {
    this.#setWait(wait)
    const cancel = wait.until(() => {
      if (this.#wait !== wait) return
      this.#setWait(null)
      this.#run()
    })
    if (this.#wait === wait) this.#cancelWait = cancel
  }

  #setWait(wait: Wait | null): void {
    const before = this.#wait
    this.#wait = wait
    this.#cancelWait = null
    if (before !== wait) this.#observer.waitChanged?.(before, wait)
  }
}
