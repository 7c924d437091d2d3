import { exceeds } from '../../domain/thresholds.ts'
import type { FrameReader } from '../codec/index.ts'
import type { MemoryAccount } from '../memory/account.ts'

/** The most that a byte of a SUBSCRIBE takes until the SUBACK, with filters of a usual length. */
const REQUEST_BYTES_PER_BYTE = 64

/** Stops a connection's reads, and returns the function that continues them. */
export interface Stoppable {
  stopForMemory(): () => void
}

/**
 * Lets a client's large packets take turns while memory is short. It exists from the first such packet on.
 *
 * Pausing a half-read packet frees nothing, so one that has waited for its turn is charged in full, and never waits again.
 */
export class LargePackets {
  /** The size of the incomplete packet that may continue, or 0. */
  reservedBytes = 0
  readonly #memory: MemoryAccount
  readonly #reads: Stoppable
  /** True if the packet that is arriving has had its turn, and the same for the one that has arrived. */
  #hasTurn = false
  #mayDecode = false

  constructor(memory: MemoryAccount, reads: Stoppable) {
    this.#memory = memory
    this.#reads = reads
  }

  static isArriving(reader: FrameReader): boolean {
    return reader.incompleteBytes > 0 && exceeds('largePacketBytes', reader.incompleteBytes)
  }

  /** Lets the reader's incomplete packet continue, now or in its turn. */
  admit({ announcedBytes }: FrameReader): void {
    if (this.reservedBytes > 0 || announcedBytes <= this.#memory.shareBytes) return
    this.#awaitTurn(() => {
      this.reservedBytes = announcedBytes
      this.#hasTurn = this.#memory.budget.isShort
    })
  }

  /** Called for each complete packet. */
  arrived(): void {
    this.reservedBytes = 0
    this.#mayDecode = this.#hasTurn
    this.#hasTurn = false
  }

  /** Returns true if a large packet other than PUBLISH must wait before it is decoded, because it then grows manifold. */
  delaysDecoding(size: number): boolean {
    const mustWait = !this.#mayDecode && size * REQUEST_BYTES_PER_BYTE > this.#memory.shareBytes
    if (mustWait) this.#awaitTurn(() => (this.#hasTurn = true))
    return mustWait
  }

  #awaitTurn(allow: () => void): void {
    const resume = this.#reads.stopForMemory()
    const { turns } = this.#memory.budget
    const start = (): void => {
      allow()
      resume()
    }
    // A paused client keeps its input, so its own turn would end only by its time limit.
    turns.wait(this.#memory, start, () => !turns.isTurnOf(this.#memory))
  }
}
