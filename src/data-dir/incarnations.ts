import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { dataDirectoryError } from './errors.ts'

export const INCARNATION_FILE = 'incarnation'

/**
 * Issues this node's incarnation numbers: a new one at each process start, and whenever the cluster has declared the
 * node failed. Each number is persisted before use and never repeats, so that the node's old leases cannot be mistaken
 * for current ones.
 */
export class StoredIncarnations {
  readonly #dataPath: string
  readonly #file: string
  readonly #copy: { leaseIncarnation: number }
  #last: number | null = null

  /** @param copy receives each number, so that a damaged file can be restored */
  constructor(dataPath: string, copy = { leaseIncarnation: 0 }) {
    this.#dataPath = dataPath
    this.#file = join(dataPath, INCARNATION_FILE)
    this.#copy = copy
  }

  next(): number {
    const next = (this.#last ?? this.#read()) + 1
    writeIncarnation(this.#dataPath, next)
    this.#last = this.#copy.leaseIncarnation = next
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

export function writeIncarnation(dataPath: string, incarnation: number): void {
  const file = join(dataPath, INCARNATION_FILE)
  try {
    writeFileSync(`${file}.new`, `${incarnation}\n`, { mode: 0o600, flush: true })
    renameSync(`${file}.new`, file)
    syncDirectory(dataPath)
  } catch (error) {
    throw dataDirectoryError(file, error)
  }
}
