/**
 * Keeps a returning client's messages behind the pending wills of its earlier connections.
 *
 * The client's attach has made the leader publish those wills, so it is usually enough to pause the client until the
 * leader has confirmed them. If that takes too long, as when a receiver's range has no quorum, this node publishes them
 * too, and repeats that until every receiver has them. The client is read while such an attempt is in flight. Its messages
 * then take the same links and proposal streams as the wills, so at each receiver they follow the wills or fail with them.
 */

import { backoffMs } from '../../base/scheduling/backoff.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import { QueueFull } from '../../domain/refusals.ts'
import type { InboxKey, ReturningClient, WillPublisher } from '../contract.ts'
import { type InboxRanges, inboxKey, queryAt } from '../ranges.ts'
import { AWAITED_MAX } from './store/will.ts'
import { decodeWill, type StoredWill } from './store/will-record.ts'
import { type ConfirmWill, WILL_WAIT_MS } from './will-attempts.ts'

/** Minimum and maximum interval in ms between polls that check whether the leader has confirmed the wills. */
const POLL_MS_MIN = 4
const POLL_MS_MAX = 250
/** At most two attempts begin within this time, so that one which fails with an earlier command is repeated immediately. */
const RETRY_MS = 1_000

export interface WillOrderParts {
  ranges: Pick<InboxRanges, 'query'>
  clock: Clock
  /** Returns null before the inbox has started. */
  publisher(): Pick<WillPublisher, 'publishWill'> | null
  confirm: ConfirmWill
}

type PendingWill = StoredWill & { number: number }

export class WillOrder {
  readonly #parts: WillOrderParts
  readonly #owner: InboxKey
  readonly #key: Buffer
  readonly #client: ReturningClient
  #isPaused = false
  /** The number of the last will that was pending at the first read. Later ones, such as the client's own, follow its messages. */
  #lastNumber: number | null = null

  constructor(parts: WillOrderParts, { tenant, inbox }: InboxKey, client: ReturningClient) {
    this.#parts = parts
    this.#owner = { tenant, inbox }
    this.#key = inboxKey(this.#owner)
    this.#client = client
  }

  /**
   * Pauses the client before it returns, or as soon as its `earlier` resolves. Resolves when no earlier will is pending or the
   * client has left, and never rejects.
   */
  async keep(): Promise<void> {
    if (this.#client.earlier) {
      void this.#isPending(WILL_WAIT_MS)
      await this.#client.earlier
    }
    this.#setPaused(true)
    if (!(await this.#awaitLeader())) await this.#publishHere()
    this.#setPaused(false)
  }

  /** Resolves to false if the wills are not known to be confirmed after {@link WILL_WAIT_MS}. */
  async #awaitLeader(): Promise<boolean> {
    const { clock } = this.#parts
    const untilMs = clock.monotonic() + WILL_WAIT_MS
    for (let polls = 1; this.#client.isConnected(); polls++) {
      const deadlineMs = untilMs - clock.monotonic()
      if (deadlineMs <= 0) break
      if (!(await this.#isPending(deadlineMs))) return true
      // A slow response means that the leader is busy, and more polls would only delay the will.
      const leftMs = untilMs - clock.monotonic()
      const tookMs = deadlineMs - leftMs
      await sleep(clock, Math.max(backoffMs(polls, POLL_MS_MIN, POLL_MS_MAX), Math.min(tookMs, leftMs)))
    }
    return false
  }

  async #isPending(deadlineMs: number): Promise<boolean> {
    return (await this.#read({ deadlineMs }))?.length !== 0
  }

  async #publishHere(): Promise<void> {
    const { clock } = this.#parts
    let wills: PendingWill[] | null = null
    let previousMs = Number.NEGATIVE_INFINITY
    while (this.#client.isConnected()) {
      const startMs = clock.monotonic()
      wills ??= await this.#read()
      const outcome = wills === null || !this.#client.isConnected() ? 'unrouted' : await this.#attempt(wills)
      if (outcome === 'done') return
      // If this node cannot route the wills, the leader may succeed.
      if (outcome === 'unrouted') wills = null
      const waitMs = previousMs + RETRY_MS - clock.monotonic()
      previousMs = startMs
      if (waitMs > 0) await sleep(clock, waitMs)
    }
  }

  /** Returns the oldest pending wills, or null if they cannot be read. */
  async #read(options?: { deadlineMs: number }): Promise<PendingWill[] | null> {
    const query = { type: 'pending-wills', key: this.#key } as const
    const result = await queryAt(this.#parts.ranges, query, options).catch(() => null)
    if (result === null) return null
    // A full page may have further wills behind it.
    if (result.wills.length < AWAITED_MAX) this.#lastNumber ??= result.wills.at(-1)?.number ?? 0
    return result.wills
      .filter(({ number }) => number <= (this.#lastNumber ?? number))
      .map(({ number, value }) => ({ number, ...decodeWill(value) }))
  }

  /** Publishes the wills, and lets the client be read from when all are routed until one fails. */
  async #attempt(wills: readonly PendingWill[]): Promise<'done' | 'failed' | 'unrouted'> {
    const publisher = this.#parts.publisher()
    if (publisher === null) return 'unrouted'
    // A full page may have further wills behind it.
    const isAll = wills.length < AWAITED_MAX
    let unrouted = wills.length
    let hasFailed = false
    let isRefused = false
    const routed = (): void => {
      if (--unrouted === 0 && isAll && !hasFailed) this.#setPaused(false)
    }
    const publish = async ({ number, message, sender = '' }: PendingWill): Promise<void> => {
      const owner = { user: null, sender, ...this.#owner }
      try {
        await publisher.publishWill(owner, message, { publisher: owner.inbox, number }, routed)
        await this.#parts.confirm(this.#key, number)
      } catch (error) {
        // A queue can stay full for days, and must not stop the client's other messages. The leader's timer retries.
        if (!(error instanceof QueueFull)) throw error
        isRefused = true
      }
    }
    try {
      await Promise.all(wills.map(publish))
      return isAll || isRefused ? 'done' : 'unrouted'
    } catch {
      // The publisher has reported the failure.
      hasFailed = true
      this.#setPaused(true)
      return unrouted === 0 ? 'failed' : 'unrouted'
    }
  }

  #setPaused(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return
    this.#isPaused = isPaused
    if (isPaused) this.#client.reads.pause()
    else this.#client.reads.resume()
  }
}
