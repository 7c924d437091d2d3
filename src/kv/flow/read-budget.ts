/** The budget of a node that has enough memory. */
export const READ_MIB_MAX = 96

/**
 * The memory for the messages that a process has read ahead of its consumers. Queues and streams each have a third
 * reserved and share the rest, so stalled consumers of one kind cannot starve the other.
 */
export class ReadBudget {
  readonly bytesMax: number
  queueBytes = 0
  streamBytes = 0

  constructor(bytesMax = READ_MIB_MAX * 2 ** 20) {
    this.bytesMax = bytesMax
  }

  get queueBytesMax(): number {
    return this.#leftBy(this.streamBytes)
  }

  get streamBytesMax(): number {
    return this.#leftBy(this.queueBytes)
  }

  #leftBy(otherBytes: number): number {
    const reserved = this.bytesMax / 3
    return Math.max(reserved, this.bytesMax - Math.max(reserved, otherBytes))
  }
}
