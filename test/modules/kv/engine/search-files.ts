import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the files under `directory` that contain `marker`. It starts again if a compaction deletes one meanwhile. */
export function filesWith(directory: string, marker: Uint8Array): string[] {
  for (;;) {
    try {
      return readdirSync(directory, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile() && !/^lock|lock$/i.test(entry.name))
        .map((entry) => join(entry.parentPath, entry.name))
        .filter((path) => readFileSync(path).includes(Buffer.from(marker)))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    }
  }
}
