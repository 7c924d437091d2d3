import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { Link, type LinkOptions } from '../../../src/loadgen/link.ts'
import { until } from '../../harness/until.ts'
import type { Address } from './sites.ts'

const RETRY_MS = 200

/** A client that connects again whenever its connection ends, until it is stopped. */
export class ReconnectingLink extends Link {
  isOnline = false
  /** The number of established connections that the broker or the network has ended. */
  disconnects = 0
  readonly #address: () => Address
  #retry: NodeJS.Timeout | undefined
  #isStopped = false

  constructor(options: Omit<LinkOptions, keyof Address>, address: () => Address) {
    const { host, port } = address()
    super({ ...options, host, port, supervisor: { admit: async () => {}, release: () => this.#onClosed() } })
    this.#address = address
  }

  async connect(): Promise<void> {
    await this.#attempt()
    await until(`${this.options.clientId} is connected`, async () => this.isOnline)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    clearTimeout(this.#retry)
    await this.close(this.isOnline ? disconnectPacket : undefined)
  }

  protected onOnline(): void {}

  protected write(packet: Buffer): void {
    this.append(packet, 0, packet.length)
    this.flush()
  }

  protected override onChunkEnd(): void {
    this.flush()
  }

  async #attempt(): Promise<void> {
    const { host, port } = this.#address()
    try {
      await this.open({ host, port })
    } catch {
      // The end of the connection schedules the next attempt.
      return await this.close()
    }
    this.isOnline = true
    this.onOnline()
  }

  #onClosed(): void {
    if (this.#isStopped) return
    if (this.isOnline) this.disconnects++
    this.isOnline = false
    clearTimeout(this.#retry)
    this.#retry = setTimeout(() => void this.#attempt(), RETRY_MS)
  }
}
