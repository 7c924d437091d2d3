import { type FSWatcher, watch } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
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
  readonly #polls: BackgroundTask
  readonly #reports: BackgroundTask

  constructor(files: readonly string[], clock: Clock, pollMs: number, onPossibleChange: () => void) {
    this.#reports = new BackgroundTask(clock, () => void onPossibleChange())
    for (const directory of new Set(files.map((file) => dirname(file)))) {
      try {
        const watcher = watch(directory, { persistent: false }, () => this.#reports.wake(SETTLE_MS))
        watcher.on('error', () => watcher.close())
        this.#watchers.push(watcher)
      } catch {
        // The directory cannot be watched: the watch limit is reached, or the file system has no notifications. Polling
        // is sufficient.
      }
    }
    this.#polls = new BackgroundTask(clock, () => {
      this.#reports.wake(SETTLE_MS)
      return pollMs
    })
    this.#polls.wake(pollMs)
  }

  close(): void {
    this.#polls.stop()
    this.#reports.stop()
    for (const watcher of this.#watchers) watcher.close()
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
