import { type FSWatcher, watch } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Clock } from '../base/time/clock.ts'

/**
 * Delay in ms between a file system notification and the check of the files. It merges the notifications of a busy
 * directory, and gives an editor time to finish writing.
 */
const SETTLE_MS = 50

/**
 * Calls `onPossibleChange` when one of the files may have changed: on every file system notification, and also every `pollMs`,
 * because network and container file systems often send none. Use {@link fingerprint} to detect an actual change.
 *
 * It watches the directories rather than the files, because editors and Kubernetes replace a file by renaming a new one
 * over it.
 */
export class FileWatch {
  readonly #watchers: FSWatcher[] = []
  readonly #clock: Clock
  readonly #onPossibleChange: () => void
  #cancelPoll: () => void = () => {}
  #cancelDebounce: (() => void) | null = null

  constructor(files: readonly string[], clock: Clock, pollMs: number, onPossibleChange: () => void) {
    this.#clock = clock
    this.#onPossibleChange = onPossibleChange
    for (const directory of new Set(files.map((file) => dirname(file)))) {
      try {
        const watcher = watch(directory, { persistent: false }, () => this.#hint())
        watcher.on('error', () => watcher.close())
        this.#watchers.push(watcher)
      } catch {
        // The directory cannot be watched: the watch limit is reached, or the file system has no notifications. Polling
        // is sufficient.
      }
    }
    const poll = (): void => {
      this.#cancelPoll = clock.after(pollMs, () => {
        this.#hint()
        poll()
      })
    }
    poll()
  }

  close(): void {
    this.#cancelPoll()
    this.#cancelDebounce?.()
    for (const watcher of this.#watchers) watcher.close()
  }

  #hint(): void {
    this.#cancelDebounce ??= this.#clock.after(SETTLE_MS, () => {
      this.#cancelDebounce = null
      this.#onPossibleChange()
    })
  }
}

/** Returns the file's inode, size and timestamps as a string that changes with its content, or 'missing'. */
export async function fingerprint(file: string): Promise<string> {
  try {
    const { ino, size, mtimeNs, ctimeNs } = await stat(file, { bigint: true })
    return `${ino}:${size}:${mtimeNs}:${ctimeNs}`
  } catch {
    return 'missing'
  }
}
