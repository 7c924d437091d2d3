import type { TenantId } from '../../base/ids.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { Backlog } from './tenant-backpressure.ts'

/** `matched` counts receivers, 0 = nobody. */
export type Published = (error: Error | null, matched: number) => void

/** Where a publish came from: it is read later while much is under way for it. A size counts commands and KiB. */
export interface Source {
  requestBegan(size: number): void
  requestEnded(size: number): void
  block(): void
  unblock(): void
}

/**
 * Counts what a publish waits for. It fails with its first part: what the client publishes behind it has to fail too, and would be
 * stored while the other parts take their time.
 */
export class Waiter {
  matched = 0
  /** The publisher is answered only when all is done. */
  readonly waits: boolean
  /** For it, what majorities have received is done. */
  readonly early: boolean
  readonly #source: Source | null
  #open = 1
  #failed = false
  readonly #done: Published

  constructor(durability: TenantSettings['durability'], done: Published, source: Source | null = null) {
    this.#source = source
    this.waits = durability !== 'none'
    this.early = durability === 'quorum-mem'
    this.#done = done
  }

  /** What it gives is called when that part is done; false where nobody waits for it, or not any more. */
  expect(): (error: Error | null) => boolean {
    if (!this.waits || this.#open === 0) return ignore
    this.#open++
    let open = true
    return (error) => {
      if (!open) return false
      open = false
      if (error !== null && !this.#failed) {
        this.#failed = true
        this.#done(error, this.matched)
      }
      this.close()
      return true
    }
  }

  /**
   * Who waits for no answer, or whose tenant has much under way, is read no faster than its messages are stored: all tenants
   * share the queue of a range.
   * @returns called when these commands are done, or given up
   */
  storing(backlog: Backlog, tenant: TenantId, commands: number, payloadBytes: number): () => void {
    const source = this.#source
    if (source === null) return ignore
    const size = commands + (payloadBytes >> 10)
    const isOver = backlog.add(tenant, size)
    if (isOver) source.block()
    if (!this.waits) source.requestBegan(size)
    return () => {
      backlog.remove(tenant, size)
      if (!this.waits) source.requestEnded(size)
      if (isOver) source.unblock()
    }
  }

  close(): void {
    if (--this.#open === 0 && !this.#failed) this.#done(null, this.matched)
  }
}

function ignore(): boolean {
  return false
}
