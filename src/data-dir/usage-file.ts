import { existsSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { withTemporary } from '../base/io/atomic-file.ts'

/** Keeps the usage that a stop could not store, for the next start. */
export interface UsageSpool {
  read(): string | null
  write(text: string): void
  remove(): void
}

/** The file for the usage that a stop could not store. */
export function usageFile(dataPath: string): UsageSpool {
  const path = join(dataPath, 'usage.json')
  return {
    read: () => (existsSync(path) ? readFileSync(path, 'utf8') : null),
    write: (text) => withTemporary(dataPath, text, 0o600, (temporary) => renameSync(temporary, path)),
    remove: () => rmSync(path, { force: true }),
  }
}
