import type { Database } from 'lmdb'
import { CHECKSUM_KEY, internalChecksum } from './state.ts'

/** Writes the engine's internal keys in one transaction. */
export class InternalKeys {
  readonly #database: Database<Buffer, Buffer>
  readonly #values: Map<string, Uint8Array>

  /** @param stored the internal keys before the transaction */
  constructor(database: Database<Buffer, Buffer>, stored: ReadonlyMap<string, Uint8Array>) {
    this.#database = database
    this.#values = new Map(stored)
  }

  put(key: Buffer, value: Uint8Array): void {
    this.#values.set(key.toString('latin1'), value)
    this.#database.putSync(key, Buffer.from(value))
  }

  remove(key: Buffer): void {
    this.#values.delete(key.toString('latin1'))
    this.#database.removeSync(key)
  }

  /** Stores their checksum. Call it last. */
  seal(transaction: number): void {
    const rows = [...this.#values].map(([name, value]): [Buffer, Uint8Array] => [Buffer.from(name, 'latin1'), value])
    this.#database.putSync(CHECKSUM_KEY, internalChecksum(transaction, rows))
  }
}
