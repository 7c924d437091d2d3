import { BrokerError, errorMessage, isTemporary } from '../../base/errors.ts'
import { sleep } from '../../base/time/clock.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { Message } from '../../domain/message.ts'
import { crossed, exceeds, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import type { StorageWindow } from '../../inbox/index.ts'
import type { RetainPage, RetainPageRequest } from '../../retain/index.ts'
import type { RateQuota } from '../../tenant/index.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import { KeptPages, PAGE_MESSAGE_BYTES } from './kept-pages.ts'
import type { Place } from './place.ts'
import type { RetainedParts } from './retained-parts.ts'

/** A page that is read ahead has this many times the size of the first, which still does not delay other clients. */
const AHEAD_FACTOR = 4
/**
 * The read that checks whether a filter matches any retained message. A SUBACK waits for it. A timeout costs two
 * commands and another read, so it must be longer than a read takes in a storm.
 */
const FIRST_MESSAGE: RetainPageRequest = {
  after: null,
  messagesMax: 1,
  bytesMax: THRESHOLD_DEFAULTS.retainedPageBytes,
  deadlineMs: 4_000,
}
/** The memory of a scan without its filter and its pages. */
const SCAN_BYTES = 800

/** Longest pause between retries of reading or queueing retained messages. They end with the subscription or the connection. */
const RETRY_DELAY_MS_MAX = 5_000

export function retryDelayMs(failures: number): number {
  return Math.min(failures * RETRY_DELAY_MS, RETRY_DELAY_MS_MAX)
}

/** The stream for which a scan reads. */
export interface ScanOwner extends RetainedParts {
  hasFound: boolean
  readonly window: StorageWindow
  /** The number of messages that it has taken, but could not send yet. */
  readonly blockedCount: number
  offer(message: Message, scan: RetainedScan): boolean
  afterWake(resume: () => void): void
}

/**
 * Reads the retained messages of one subscription page by page, and offers them as fast as the client takes them. It
 * reads at most one page ahead, so that an acknowledgement waits for no read. Memory that is short makes the pages smaller.
 *
 * After a temporary failure, a read is retried until it succeeds, because the SUBACK has promised these messages. The
 * connection stays open meanwhile, so that the client still gets newly published messages.
 */
export class RetainedScan {
  readonly filter: string
  readonly place: Place
  options: SubscriptionOptions
  /** It is `cancelled` after an UNSUBSCRIBE. A later subscription to the same filter has its own scan. */
  state: 'reading' | 'read' | 'cancelled' = 'reading'
  /** The number of messages that the stream has taken. */
  count = 0
  /** The last entry of the session's queue, as far as a read has seen it. */
  queueTail = 0
  readonly #owner: ScanOwner
  readonly #memory: MemoryAccount
  readonly #pages: KeptPages
  #left: number
  #after: Uint8Array | null = null
  #hasMore = true
  #ahead: Promise<RetainPage | null> | null = null

  constructor(owner: ScanOwner, filter: string, options: SubscriptionOptions, place: Place) {
    this.filter = filter
    this.options = options
    this.place = place
    this.#owner = owner
    this.#memory = owner.target.output.memory
    this.#pages = new KeptPages(this.#memory, owner.order.sent.topics)
    this.#left = owner.client.session.settings!.retainMatchMax || Number.POSITIVE_INFINITY
    this.#memory.charge(SCAN_BYTES + filter.length)
  }

  /** False once the connection has closed or the client has unsubscribed [MQTT-3.10.4-2]. */
  get isWanted(): boolean {
    return this.state !== 'cancelled' && !this.#owner.order.isClosed && this.#owner.filters.has(this.filter)
  }

  async run(): Promise<void> {
    const { tenant, clientId, traffic } = this.#owner.client
    const { clock, events, scheduler } = this.#owner.deps
    traffic.retainReads++
    do {
      const messages = await this.next()
      if (messages.length > 0) await this.#waitForRate(messages)
      const end = this.count + messages.length
      for (const message of messages) {
        const unsent = end - this.count + this.#owner.blockedCount
        if (unsent <= this.#owner.window.size(clock.monotonic())) this.readAhead()
        while (this.isWanted && !this.#owner.offer(message, this))
          await new Promise<void>((resolve) => this.#owner.afterWake(resolve))
        if (!this.isWanted) return
        this.count++
        traffic.retainMatched++
        traffic.retainMatchedBytes += message.payload.length
      }
      this.#pages.release(messages)
      if (this.#hasMore) await scheduler.turn('background', tenant)
    } while (this.#hasMore && this.isWanted)
    if (!this.#hasMore && this.#after !== null)
      events.report('tenant.quota', tenant, clientId, 0, { resource: 'retainMatchMax', limit: this.count })
    events.report('retain.matched', tenant, clientId, 0, { filter: this.filter, count: this.count })
  }

  /** Starts to read the next page, unless that has been done. */
  readAhead(): void {
    if (this.#ahead !== null || !this.#hasMore || this.#memory.bytes > this.#memory.shareBytes) return
    const isPreview = this.#after === null
    const read = isPreview ? this.#read(1, thresholds.retainedPreviewBytes) : this.#read(AHEAD_FACTOR)
    // A page has at least one message of any size, and many filters may wait. A large preview is therefore read again.
    this.#ahead = read.then((page) =>
      isPreview && exceeds('retainedPreviewBytes', page.messages[0]?.payload.length ?? 0) ? this.#discard(page) : page,
    )
    // `next` reports a failure, unless the subscription ends first.
    this.#ahead.catch(() => {})
  }

  async next(): Promise<readonly Message[]> {
    const page = (this.#ahead && (await this.#ahead)) ?? (await this.#read())
    const { messages, next } = this.#mustTakeTurn(page) ? await this.#readInTurn(page) : page
    this.#ahead = null
    this.#after = next
    this.#left -= messages.length
    this.#hasMore = next !== null && this.#left > 0
    if (this.#hasMore && messages.length >= thresholds.retainedPageMessages) crossed('retainedPageMessages')
    return messages
  }

  report(error: unknown): void {
    const { client, deps } = this.#owner
    const detail = { reason: 'match', topic: this.filter, message: errorMessage(error) } as const
    deps.events.report('retain.failed', client.tenant, client.clientId, 0, detail)
  }

  /** Releases its memory. Call it once. */
  close(): void {
    this.#pages.close()
    this.#memory.charge(-SCAN_BYTES - this.filter.length)
  }

  /** A page has at least one message, so a large one can exceed the share that the page was sized for. */
  #mustTakeTurn({ messages: [first] }: RetainPage): boolean {
    const { budget } = this.#memory
    if (first === undefined || !budget.isNearlyFull) return false
    return first.payload.length > this.#memory.shareBytes && budget.kept.hasOneHolder(first.payload)
  }

  /** Drops a page, and reads it again in the client's turn, or as soon as the budget has space. */
  #readInTurn(page: RetainPage): Promise<RetainPage> {
    const memory = this.#memory
    const bytes = page.messages[0]!.payload.length
    this.#discard(page)
    // The caller still refers to the page.
    page.messages.length = 0
    return new Promise((resolve) => {
      const read = (): void => {
        memory.charge(0, bytes)
        resolve(this.#read().finally(() => memory.charge(0, -bytes)))
      }
      memory.budget.turns.wait(memory, read, () => memory.budget.isNearlyFull)
    })
  }

  #discard({ messages }: RetainPage): null {
    this.#pages.release(messages)
    return null
  }

  async #read(factor = 1, bytesMax = factor * thresholds.retainedPageBytes): Promise<RetainPage> {
    const { client, deps, target } = this.#owner
    const shareBytes = Math.max(PAGE_MESSAGE_BYTES, this.#memory.shareBytes)
    const messagesMax = Math.min(factor * thresholds.retainedPageMessages, THRESHOLD_DEFAULTS.retainQueryMessagesMax)
    const request = {
      after: this.#after,
      messagesMax: Math.min(messagesMax, this.#left, Math.floor(shareBytes / PAGE_MESSAGE_BYTES)),
      bytesMax: Math.min(bytesMax, Math.floor(shareBytes)),
    }
    for (let failures = 1; this.isWanted; failures++) {
      try {
        const beganMs = deps.clock.monotonic()
        const page = await deps.retain.match(client.tenant, this.filter, request)
        this.#pages.keep(page.messages)
        this.#owner.hasFound ||= page.messages.length > 0
        await this.#waitForEarlier(page.messages)
        target.catchUp()
        this.#owner.window.committed(deps.clock.monotonic() - beganMs)
        return page
      } catch (error) {
        if (!(error instanceof BrokerError && isTemporary(error))) throw error
        if (failures === 1) this.report(error)
      }
      await sleep(deps.clock, retryDelayMs(failures))
    }
    return { messages: [], next: null }
  }

  /** Resolves when no live message that was routed before these can follow them. */
  async #waitForEarlier(messages: readonly Message[]): Promise<void> {
    const { client, deps, filters, order } = this.#owner
    await deps.router.liveBarrier.arrived(client.tenant, messages, client.persistent ? 'persistent' : 'clean')
    // At QoS 1 and 2, the session's queue keeps the order. At QoS 0, the message bypasses the queue. After a resume, the
    // queue may have the message already.
    const needsTurn = ({ qos }: Message) => this.place.isResumed || Math.min(qos, this.options.qos) === 0
    if (!client.persistent || !messages.some(needsTurn)) return
    // A turn follows all that the queue has when it is requested, so that must not wait for the client's backlog.
    const turn = () => new Promise<number>((resolve) => deps.inbox.awaitQos0Turn(client.owner!, resolve))
    this.queueTail = await turn()
    await (order.heldSent(this.place)?.then(turn) ?? (filters.hasPostponed && turn()))
  }

  /** Waits for the tenant's rates of retained messages, in count and in bytes. */
  async #waitForRate(messages: readonly Message[]): Promise<void> {
    const { retainMatchesPerSecond, retainMatchBytesPerSecond } = this.#owner.client.quota.rates
    const bytes = messages.reduce((sum, { payload }) => sum + payload.length, 0)
    const wait = (rate: RateQuota, amount: number) =>
      new Promise((resolve) => rate.acquire(amount, Number.POSITIVE_INFINITY, resolve))
    await wait(retainMatchesPerSecond, messages.length)
    await wait(retainMatchBytesPerSecond, bytes)
  }
}

/**
 * Resolves with true if an active subscription matches no retained message, which completes its read. Resolves with
 * false if it matches some, or if the store does not respond in time.
 */
export async function matchesNothing({ client, deps }: RetainedParts, filter: string): Promise<boolean> {
  const page = await deps.retain.match(client.tenant, filter, FIRST_MESSAGE).catch(() => null)
  if (page === null || page.messages.length > 0 || page.next !== null) return false
  client.traffic.retainReads++
  deps.events.report('retain.matched', client.tenant, client.clientId, 0, { filter, count: 0 })
  return true
}
