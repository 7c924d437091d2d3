import { statfs } from 'node:fs/promises'
import type { Clock } from '../../../base/clock.ts'
import { diskSpace } from './disk-space.ts'

const POLL_MS = 1_000

/** Polls the disk's free space once per second, together with statistics that the engine supplies. */
export class DiskMonitor<Seen> {
  readonly #path: string
  readonly #clock: Clock
  readonly #readStats: () => Promise<Seen> | Seen
  #stopTimer: (() => void) | null = null
  #stopped = false
  /** The free space available to this user. */
  freeBytes = Number.POSITIVE_INFINITY
  diskBytes = 0
  seen: Seen

  /** @param first the value of `seen` until the first poll */
  constructor(path: string, clock: Clock, readStats: () => Promise<Seen> | Seen, first: Seen) {
    this.#path = path
    this.#clock = clock
    this.#readStats = readStats
    this.seen = first
  }

  /** Polls once, and then periodically until {@link stop}. */
  async start(): Promise<void> {
    await this.#poll()
    if (this.#stopped) return
    this.#stopTimer = this.#clock.after(POLL_MS, () => void this.start())
  }

  stop(): void {
    this.#stopped = true
    this.#stopTimer?.()
  }

  /** A failed poll keeps the previous values, because it must not stop a database that still works. */
  async #poll(): Promise<void> {
    try {
      const { freeBytes, totalBytes } = diskSpace(this.#path, await statfs(this.#path))
      this.freeBytes = freeBytes
      this.diskBytes = totalBytes
      if (!this.#stopped) this.seen = await this.#readStats()
    } catch {
      return
    }
  }
}
