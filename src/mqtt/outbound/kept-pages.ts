import type { Message } from '../../domain/message.ts'
import type { MemoryAccount } from '../memory/account.ts'
import { isShared } from '../memory/kept-messages.ts'
import type { LiveTopics } from './live-topics.ts'

/** A decoded message of a page, without its content. */
export const PAGE_MESSAGE_BYTES = 300

/** Charges the pages of retained messages that a scan has read, and pins their topics, until they are released. */
export class KeptPages {
  readonly #memory: MemoryAccount
  readonly #live: Pick<LiveTopics, 'pin'>
  /** Each page with the function that unpins its topics. */
  readonly #pages = new Map<readonly Message[], () => void>()
  #isClosed = false

  constructor(memory: MemoryAccount, live: Pick<LiveTopics, 'pin'>) {
    this.#live = live
    this.#memory = memory
  }

  keep(page: readonly Message[]): void {
    if (this.#isClosed || page.length === 0) return
    this.#pages.set(page, this.#live.pin(page))
    this.#charge(page, 1)
  }

  release(page: readonly Message[]): void {
    this.#pages.get(page)?.()
    if (this.#pages.delete(page)) this.#charge(page, -1)
  }

  close(): void {
    this.#isClosed = true
    for (const page of this.#pages.keys()) this.release(page)
  }

  /** Small messages are charged together, because they are views of one response. */
  #charge(page: readonly Message[], sign: 1 | -1): void {
    let [heapBytes, bufferBytes] = [0, 0]
    for (const message of page) {
      const { topic, payload, properties } = message
      if (!isShared(payload.length + properties.length)) {
        heapBytes += PAGE_MESSAGE_BYTES + topic.length
        bufferBytes += topic.length + payload.length + properties.length
      } else if (sign > 0) this.#memory.keep(message)
      else this.#memory.drop(message)
    }
    this.#memory.charge(sign * heapBytes, sign * bufferBytes)
  }
}
