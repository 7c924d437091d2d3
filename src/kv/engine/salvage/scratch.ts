import { setImmediate } from 'node:timers/promises'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { keyAfter } from '../bytes.ts'
import type { Batch, Bounds, Engine, Family, Write } from '../engine.ts'
import { type Row, rowsOf } from '../scan.ts'

/** A backup needs no routes, so their family is not copied. It holds the engine's internal keys instead. */
export const STAGING = 'dist' satisfies Family

const BATCH_WRITES_MAX = 2_000
const BATCH_BYTES_MAX = 2 * 2 ** 20

/** The healthy database that receives the copy. A write is readable after the next flush. */
export class Scratch {
  readonly engine: Engine
  readonly #onStep: (bytes: number) => void
  #writes: Batch['writes'] = []
  #bytes = 0
  #flushedBytes = 0

  /** @param onStep gets the bytes written so far. It can throw to abort the work. */
  constructor(engine: Engine, onStep: (bytes: number) => void) {
    this.engine = engine
    this.#onStep = onStep
  }

  get isFull(): boolean {
    return this.#writes.length >= BATCH_WRITES_MAX || this.#bytes >= BATCH_BYTES_MAX
  }

  add(family: Family, write: Write): void {
    const isRange = write.type === 'deleteRange'
    this.#writes.push({ family, write: isRange ? { type: write.type, start: write.start, end: write.end } : write })
    if (!isRange) this.#bytes += write.key.length + (write.type === 'put' ? write.value.length : 0)
  }

  put(family: Family, key: Uint8Array, value: Uint8Array): void {
    this.add(family, { type: 'put', key, value })
  }

  /** Writes the pending changes, and lets the process handle signals. */
  async flush(): Promise<void> {
    const writes = this.#writes
    this.#flushedBytes += this.#bytes
    this.#writes = []
    this.#bytes = 0
    try {
      await (writes.length > 0 ? this.engine.write({ writes, sync: false }) : setImmediate())
    } catch (error) {
      const advice = 'choose a disk with more space with --scratch'
      throw new BrokerError('STORAGE_FAILED', `Cannot write the temporary copy: ${errorMessage(error)}; ${advice}`)
    }
    this.#onStep(this.#flushedBytes)
  }

  /** Yields copies of the rows, and flushes as needed, so the caller can write meanwhile. */
  async *rows(family: Family, { start, end }: Bounds = {}): AsyncGenerator<Row<Buffer>> {
    for (let from = start; ;) {
      await this.flush()
      const page: Row<Buffer>[] = []
      let bytes = 0
      for (const { key, value } of rowsOf(this.engine.cursor(family, { start: from, end }))) {
        page.push({ key: Buffer.from(key), value: Buffer.from(value) })
        bytes += key.length + value.length
        if (page.length >= BATCH_WRITES_MAX || bytes >= BATCH_BYTES_MAX) break
      }
      if (page.length === 0) return
      for (const row of page) {
        yield row
        if (this.isFull) await this.flush()
      }
      from = keyAfter(page.at(-1)!.key)
    }
  }
}
