import type { Clock } from '../../base/clock.ts'
import type { Inbox, InboxKey } from '../../inbox/index.ts'

/** Clients that are remembered; of more, sessions stay until they expire. */
const LEFT_MAX = 10_000
const AGAIN_MS = 5_000
/** Looked at in one go. */
const SLICE = 64

interface Left {
  key: InboxKey
  /** When the client connected without it, ms since 1970. */
  sinceMs: number
}

/**
 * Sessions of clients that went on without one, while nobody could tell whether they had one: they are taken away once
 * that can be told, unless the client has come back to them.
 */
export class Leftovers {
  readonly #inbox: Inbox
  readonly #clock: Clock
  readonly #left = new Map<string, Left>()
  #planned = false

  constructor(inbox: Inbox, clock: Clock) {
    this.#inbox = inbox
    this.#clock = clock
  }

  note(key: InboxKey): void {
    if (this.#left.size < LEFT_MAX) this.#left.set(nameOf(key), { key, sinceMs: this.#clock.now() })
    this.#plan()
  }

  /** Deletes the client's old session now, if that is still pending. Call it before a session is resumed. */
  async complete(key: InboxKey): Promise<void> {
    const pending = this.#left.get(nameOf(key))
    if (pending === undefined) return
    const head = await this.#inbox.head(key)
    const isOld = head !== null && head.connection === null && (head.detachedAtMs ?? 0) <= pending.sinceMs
    if (isOld) await this.#inbox.remove(key, head.incarnation)
    if (this.#left.get(nameOf(key)) === pending) this.#left.delete(nameOf(key))
  }

  /** Whether {@link complete} has anything to do. */
  isPending(key: InboxKey): boolean {
    return this.#left.size > 0 && this.#left.has(nameOf(key))
  }

  #plan(): void {
    if (this.#planned || this.#left.size === 0) return
    this.#planned = true
    this.#clock.after(AGAIN_MS, () => {
      void this.#takeAway().finally(() => {
        this.#planned = false
        this.#plan()
      })
    })
  }

  async #takeAway(): Promise<void> {
    await Promise.allSettled([...this.#left.values()].slice(0, SLICE).map(({ key }) => this.complete(key)))
  }
}

function nameOf({ tenant, inbox }: InboxKey): string {
  return `${tenant}\0${inbox}`
}
