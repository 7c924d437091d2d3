import { crossed, thresholds } from '../../domain/thresholds.ts'

/** The part of a connection's write buffer that the flush queue needs. */
export interface Flushable {
  /** True while this write buffer is waiting in the flush queue. Only the flush queue sets it. */
  queued: boolean
  flush(): void
}

/**
 * The write buffers that have pending output. Under load they are flushed once per event loop turn, after all readable
 * sockets were read, so that packets from many publishers share one write. Under low load they are flushed at the end
 * of each read.
 */
export class FlushQueue {
  /** Total bytes in the write buffers of all connections. Each buffer updates this total itself. */
  pendingBytes = 0
  /** Counts the turns of the event loop that had reads or output. */
  turns = 0
  /**
   * The write buffers that wait to be flushed. Allocated lazily: V8 grows an empty array to 17 slots on the first push,
   * and under low load only one slot is used.
   */
  #dirty: Flushable[] | null = null
  #scheduled = false
  #reads = 0
  #quiet = true
  #counting = false
  readonly #defer: (callback: () => void) => void
  readonly #onTurn = () => this.#turn()

  /** @param defer runs a callback after the socket reads of the current event loop turn, like `setImmediate` */
  constructor(defer: (callback: () => void) => void) {
    this.#defer = defer
  }

  add(output: Flushable): void {
    output.queued = true
    if (this.#dirty === null) this.#dirty = [output]
    else this.#dirty.push(output)
    if (!this.#scheduled) this.#schedule()
  }

  /**
   * Called after a connection has handled one socket read. Flushes all write buffers immediately if the load is low, or
   * if together they hold too many bytes.
   */
  readEnded(): void {
    this.#reads++
    if (!this.#counting) {
      this.#counting = true
      if (!this.#scheduled) this.#schedule()
    }
    if (this.#quiet) this.flush()
    else this.flushIfFull()
  }

  /** Flushes all write buffers early if handling a single socket read has produced too much output. */
  flushIfFull(): void {
    if (this.pendingBytes <= thresholds.bufferedBytesMax) return
    crossed('bufferedBytesMax')
    this.flush()
  }

  flush(): void {
    const dirty = this.#dirty
    if (dirty === null) return
    this.#dirty = null
    for (let i = 0; i < dirty.length; i++) {
      const output = dirty[i]!
      output.queued = false
      output.flush()
    }
  }

  #schedule(): void {
    this.#scheduled = true
    this.#defer(this.#onTurn)
  }

  #turn(): void {
    this.turns++
    this.#scheduled = false
    this.#counting = false
    this.#quiet = this.#reads <= thresholds.quietReadsMax
    if (!this.#quiet) crossed('quietReadsMax')
    this.#reads = 0
    this.flush()
  }
}
