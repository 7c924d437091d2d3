import type { Message } from '../../domain/message.ts'
import { crossed, exceeds, THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import type { RetainPage, RetainPageRequest } from '../../retain/index.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { RETRY_DELAY_MS } from '../session/refusals.ts'
import { KeptPages, PAGE_MESSAGE_BYTES } from './kept-pages.ts'

/** Pages double from the first size to the largest, which is small enough that a read does not delay other clients. */
export const FIRST_PAGE = {
  messagesMax: THRESHOLD_DEFAULTS.retainedPageMessages,
  bytesMax: THRESHOLD_DEFAULTS.retainedPageBytes,
}
const LARGEST_PAGE = { messagesMax: 500, bytesMax: 512 * 1024 }

/** Longest pause between retries of reading or queueing retained messages. They end with the subscription or the connection. */
const RETRY_DELAY_MS_MAX = 5_000

export function retryDelayMs(failures: number): number {
  return Math.min(failures * RETRY_DELAY_MS, RETRY_DELAY_MS_MAX)
}

export interface ScanSource {
  /** Keeps the page in `pages` as soon as it has arrived. */
  read(request: RetainPageRequest, pages: KeptPages): Promise<RetainPage>
  /** Returns a function that reports whether a page that is read now is still recent enough to be sent. */
  watch(): () => boolean
}

/** Reads the retained messages of one filter page by page, with at most one page of read-ahead. Memory
 * that is short makes the pages smaller. */
export class RetainedScan {
  /** False once the last page has been returned. */
  hasMore = true
  readonly #source: ScanSource
  readonly #memory: MemoryAccount
  readonly #pages: KeptPages
  #current: readonly Message[] = []
  #left: number
  #size = { messagesMax: thresholds.retainedPageMessages, bytesMax: thresholds.retainedPageBytes }
  #after: Uint8Array | null = null
  #ahead: { page: Promise<RetainPage | null>; isRecent(): boolean } | null = null

  constructor(source: ScanSource, matchesMax: number, memory: MemoryAccount) {
    this.#memory = memory
    this.#pages = new KeptPages(memory)
    this.#source = source
    this.#left = matchesMax
  }

  /** Whether the scan has ended at its limit, before the last match. */
  get isTruncated(): boolean {
    return !this.hasMore && this.#after !== null
  }

  /** Starts to read the next page, unless that has been done. */
  readAhead(): void {
    if (this.#ahead !== null || !this.hasMore || this.#memory.bytes > this.#memory.shareBytes) return
    const isPreview = this.#after === null
    if (!isPreview) this.#grow()
    // A page has at least one message of any size, and many filters may wait. A large preview is therefore read again.
    const page = this.#read(isPreview ? thresholds.retainedPreviewBytes : this.#size.bytesMax).then((read) =>
      isPreview && exceeds('retainedPreviewBytes', read.messages[0]?.payload.length ?? 0) ? this.#discard(read) : read,
    )
    // `next` reports a failure, unless the subscription ends first.
    page.catch(ignore)
    this.#ahead = { page, isRecent: this.#source.watch() }
  }

  async next(): Promise<readonly Message[]> {
    this.#pages.release(this.#current)
    const isRecent = this.#ahead?.isRecent()
    if (isRecent === false) this.#ahead!.page.then((page) => page && this.#discard(page), ignore)
    const ahead = isRecent ? await this.#ahead!.page : null
    this.#ahead = null
    const page = ahead ?? (await this.#read(this.#size.bytesMax))
    const { messages, next } = this.#mustTakeTurn(page) ? await this.#readInTurn(page) : page
    this.#current = messages
    this.#after = next
    this.#left -= messages.length
    this.hasMore = next !== null && this.#left > 0
    if (this.hasMore && messages.length >= thresholds.retainedPageMessages) crossed('retainedPageMessages')
    return messages
  }

  close(): void {
    this.#pages.close()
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
        resolve(this.#read(this.#size.bytesMax).finally(() => memory.charge(0, -bytes)))
      }
      memory.budget.turns.wait(memory, read, () => memory.budget.isNearlyFull)
    })
  }

  #discard({ messages }: RetainPage): null {
    this.#pages.release(messages)
    return null
  }

  #grow(): void {
    this.#size = {
      messagesMax: Math.min(2 * this.#size.messagesMax, LARGEST_PAGE.messagesMax),
      bytesMax: Math.min(2 * this.#size.bytesMax, LARGEST_PAGE.bytesMax),
    }
  }

  #read(bytesMax: number): Promise<RetainPage> {
    const shareBytes = Math.max(PAGE_MESSAGE_BYTES, this.#memory.shareBytes)
    const request = {
      after: this.#after,
      messagesMax: Math.min(this.#size.messagesMax, this.#left, Math.floor(shareBytes / PAGE_MESSAGE_BYTES)),
      bytesMax: Math.min(bytesMax, Math.floor(shareBytes)),
    }
    return this.#source.read(request, this.#pages)
  }
}

function ignore(): void {}
