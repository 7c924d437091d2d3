import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { BrokerError } from '../../base/errors.ts'
import { syncDirectory } from '../../base/io/sync-directory.ts'
import { dataDirectoryError } from './errors.ts'

const FILE = 'incarnation'

/**
 * Issues this node's incarnation numbers: a new one at each process start, and whenever the cluster has declared the
 * node failed. Each number is persisted before use and never repeats, so that the node's old leases cannot be mistaken
 * for current ones.
 */
export class StoredIncarnations {
  readonly #file: string

  constructor(dataPath: string) {
    this.#file = join(dataPath, FILE)
  }

  next(): number {
    const next = this.#read() + 1
    try {
      writeFileSync(`${this.#file}.new`, `${next}\n`, { mode: 0o600, flush: true })
      renameSync(`${this.#file}.new`, this.#file)
      syncDirectory(dirname(this.#file))
    } catch (error) {
      throw dataDirectoryError(this.#file, error)
    }
    return next
  }

  #read(): number {
    let text: string
    try {
      text = readFileSync(this.#file, 'utf8')
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0
      throw dataDirectoryError(this.#file, error)
    }
    const number = Number(text)
    if (Number.isSafeInteger(number) && number > 0) return number
    const message = `Cannot read "${this.#file}": it is damaged; remove it, and wait 10 s before the next start`
    throw new BrokerError('STORAGE_FAILED', message)
  }
}
