import type { Message } from '../../model/message.ts'
import { crossed, exceeds, THRESHOLD_DEFAULTS, thresholds } from '../../model/thresholds.ts'
import type { RetainPage, RetainPageRequest } from '../../retain/index.ts'

/** Pages double from the first size to the largest, which is small enough that a read does not delay other clients. */
export const FIRST_PAGE = {
  messagesMax: THRESHOLD_DEFAULTS.retainedPageMessages,
  bytesMax: THRESHOLD_DEFAULTS.retainedPageBytes,
}
const LARGEST_PAGE = { messagesMax: 500, bytesMax: 512 * 1024 }

export interface ScanSource {
  read(request: RetainPageRequest): Promise<RetainPage>
  /** Returns a function that reports whether a page that is read now is still recent enough to be sent. */
  watch(): () => boolean
}

/** Reads the retained messages of one filter page by page, with at most one page of read-ahead. */
export class RetainedScan {
  /** False once the last page has been returned. */
  hasMore = true
  readonly #source: ScanSource
  #left: number
  #size = { messagesMax: thresholds.retainedPageMessages, bytesMax: thresholds.retainedPageBytes }
  #after: Uint8Array | null = null
  #ahead: { page: Promise<RetainPage | null>; isRecent(): boolean } | null = null

  constructor(source: ScanSource, matchesMax: number) {
    this.#source = source
    this.#left = matchesMax
  }

  /** Whether the scan has ended at its limit, before the last match. */
  get isTruncated(): boolean {
    return !this.hasMore && this.#after !== null
  }

  /** Starts to read the next page, unless that has been done. */
  readAhead(): void {
    if (this.#ahead !== null || !this.hasMore) return
    const isPreview = this.#after === null
    if (!isPreview) this.#grow()
    // A page has at least one message of any size, and many filters may wait. A large preview is therefore read again.
    const page = this.#read(isPreview ? thresholds.retainedPreviewBytes : this.#size.bytesMax).then((read) =>
      isPreview && exceeds('retainedPreviewBytes', read.messages[0]?.payload.length ?? 0) ? null : read,
    )
    // `next` reports a failure, unless the subscription ends first.
    page.catch(() => {})
    this.#ahead = { page, isRecent: this.#source.watch() }
  }

  async next(): Promise<readonly Message[]> {
    const ahead = this.#ahead?.isRecent() ? await this.#ahead.page : null
    this.#ahead = null
    const { messages, next } = ahead ?? (await this.#read(this.#size.bytesMax))
    this.#after = next
    this.#left -= messages.length
    this.hasMore = next !== null && this.#left > 0
    if (this.hasMore && messages.length >= thresholds.retainedPageMessages) crossed('retainedPageMessages')
    return messages
  }

  #grow(): void {
    this.#size = {
      messagesMax: Math.min(2 * this.#size.messagesMax, LARGEST_PAGE.messagesMax),
      bytesMax: Math.min(2 * this.#size.bytesMax, LARGEST_PAGE.bytesMax),
    }
  }

  #read(bytesMax: number): Promise<RetainPage> {
    return this.#source.read({
      after: this.#after,
      messagesMax: Math.min(this.#size.messagesMax, this.#left),
      bytesMax,
    })
  }
}
