/**
 * Sets the thresholds of a real process and writes its counters to a file. `thresholdEnvironment` loads it with
 * `--import`.
 */
import { randomUUID } from 'node:crypto'
import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const WRITE_INTERVAL_MS = 100

const { values, directory, isRelease } = JSON.parse(process.env.TEST_THRESHOLDS)

// `src/domain/thresholds.ts` calls this hook when it is loaded.
globalThis[Symbol.for('flockmq.thresholds')] = (table) => {
  Object.assign(table.values, values)
  if (isRelease) return
  // A process id is not unique: threads share it, and a restarted node may reuse it.
  const path = join(directory, randomUUID())
  let written = ''
  const write = () => {
    const text = JSON.stringify(table.crossings)
    if (text === written) return
    try {
      // The rename keeps a reader from seeing a partial file.
      writeFileSync(`${path}.partial`, text)
      renameSync(`${path}.partial`, `${path}.crossings`)
      written = text
    } catch (error) {
      // A test may remove the directory before its nodes have stopped.
      if (error.code !== 'ENOENT') throw error
    }
  }
  setInterval(write, WRITE_INTERVAL_MS).unref()
  process.on('exit', write)
}
