import { createHash } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'

/** The folders that worker threads import from. */
const SOURCES = ['src/base', 'src/domain', 'src/kv', 'src/auth/hash-threads']

/** Returns a hash that changes whenever a source of a worker thread does. */
export function hashWorkerSources() {
  const hash = createHash('sha256')
  for (const name of SOURCES) {
    const folder = join(import.meta.dirname, '../..', name)
    for (const file of readdirSync(folder, { recursive: true })) {
      hash.update(`${file} ${statSync(join(folder, file)).mtimeMs}`)
    }
  }
  return hash.digest('hex').slice(0, 16)
}

/** Runs once before all tests, so that not every thread has to scan the sources. */
export function setup() {
  process.env.WORKER_SOURCES_HASH = hashWorkerSources()
}
