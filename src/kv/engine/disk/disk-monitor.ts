import { statfs } from 'node:fs/promises'
import { isDeepStrictEqual } from 'node:util'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { diskSpace } from './disk-space.ts'

const POLL_MS = 1_000
/** A poll is also due after writes of this fraction of the free space, because a fast disk can fill within a second. */
const WRITTEN_SHARE = 1 / 64
/** It is due after this many bytes at the latest, because small memtables can make each megabyte an open file. */
const WRITTEN_BYTES_MAX = 32 * 1024 * 1024

/**
 * While nothing is written and the engine's statistics stay the same, only one poll in this many reads them. Reading
 * them takes about ten file operations, each of which wakes the process (benchmark: `idle-nodes`).
 */
const IDLE_POLLS = 5

/** Once per second, reads the disk's free space and, unless the engine is idle, the storage engine's statistics. */
export class DiskMonitor<Stats> {
  readonly #path: string
  readonly #readStats: () => Promise<Stats> | Stats
  readonly #polls: BackgroundTask
  #writtenBytes = 0
  /** The number of coming polls that skip the engine's statistics. */
  #skips = 0
  /** The free disk space, in bytes, that the broker's operating system user may use. */
  freeBytes = Number.POSITIVE_INFINITY
  diskBytes = 0
  engineStats: Stats

  /** @param first the storage engine statistics to report until the first poll has completed */
  constructor(path: string, clock: Clock, readStats: () => Promise<Stats> | Stats, first: Stats) {
    this.#path = path
    this.#polls = new BackgroundTask(clock, async () => {
      this.#writtenBytes = 0
      await this.#poll()
      return POLL_MS
    })
    this.#readStats = readStats
    this.engineStats = first
  }

  /** Polls the disk's free space now, and then periodically until {@link stop} is called. */
  async start(): Promise<void> {
    this.#polls.run()
    await this.#polls.running
  }

  onWritten(bytes: number): void {
    this.#writtenBytes += bytes
    this.#skips = 0
    const dueBytes = Math.min(this.freeBytes * WRITTEN_SHARE, WRITTEN_BYTES_MAX)
    if (this.#writtenBytes >= dueBytes && this.#polls.state === 'scheduled') this.#polls.run()
  }

  stop(): void {
    this.#polls.stop()
  }

  /** Reads the free disk space. If that fails, the previous values are kept, because the database may still work. */
  async #poll(): Promise<void> {
    try {
      const { freeBytes, totalBytes } = diskSpace(await statfs(this.#path))
      this.freeBytes = freeBytes
      this.diskBytes = totalBytes
      if (this.#polls.isStopped || this.#skips-- > 0) return
      const before = this.engineStats
      this.engineStats = await this.#readStats()
      this.#skips = this.#writtenBytes === 0 && isDeepStrictEqual(before, this.engineStats) ? IDLE_POLLS - 1 : 0
    } catch {
      return
    }
  }
}
