import type { Clock } from '../../base/time/clock.ts'

/** The pause between two listings, while connections wait. */
export const REFRESH_MS = 1_000
/** How many connections of one lane each consumer lets go first, per listing. The others cannot all be that consumer. */
export const PASSES = 4

/** What a connection has revealed before its login. None of it is proven. */
export interface Claim {
  /** Null until the CONNECT can be read, as before a TLS handshake. */
  readonly clientId: string | null
  readonly address: string
}

/** Lists the client ids whose queues are filling, with the addresses from which they last connected. */
export type ListConsumers = () => Promise<readonly { inbox: string; address: string | null }[]>

/**
 * Recognizes the consumers of filling queues among the waiting connections. It ignores their tenants, which a token hides
 * until the login. That is safe because a preferred connection overtakes only those of its own lane.
 */
export class PreferredClients {
  readonly #list: ListConsumers
  readonly #clock: Pick<Clock, 'monotonic'>
  #clientIds = new Set<string>()
  /** The number of consumers at each address. */
  readonly #addresses = new Map<string, number>()
  /** The passes that were given since the last listing. */
  readonly #used = new Map<string, number>()
  #dueMs = Number.NEGATIVE_INFINITY

  constructor(list: ListConsumers, clock: Pick<Clock, 'monotonic'>) {
    this.#list = list
    this.#clock = clock
  }

  get isEmpty(): boolean {
    return this.#clientIds.size === 0
  }

  /** Starts a listing if one is due, and calls `done` after it. If it fails, the previous one stays in effect. */
  refresh(done: () => void): void {
    if (this.#clock.monotonic() < this.#dueMs) return
    this.#dueMs = Number.POSITIVE_INFINITY
    void this.#load().then(() => {
      this.#dueMs = this.#clock.monotonic() + REFRESH_MS
      this.#used.clear()
      done()
    })
  }

  /** Whether a connection may go first in its lane. If so, it has used a pass. */
  takePass(lane: string, { clientId, address }: Claim): boolean {
    const consumers = clientId === null ? (this.#addresses.get(address) ?? 0) : Number(this.#clientIds.has(clientId))
    if (consumers === 0) return false
    const key = this.#keyOf(lane, clientId, address)
    const used = this.#used.get(key) ?? 0
    this.#used.set(key, used + 1)
    return used < PASSES * consumers
  }

  /** Whether a claim has only an address that too many connections share. Their passes would delay the real consumers. */
  isSharedAddress(lane: string, { clientId, address }: Claim): boolean {
    if (clientId !== null) return false
    return (this.#used.get(this.#keyOf(lane, null, address)) ?? 0) > PASSES * (this.#addresses.get(address) ?? 0)
  }

  /** Clients elsewhere that claim a consumer's id cannot use up the passes for its usual address. */
  #keyOf(lane: string, clientId: string | null, address: string): string {
    return JSON.stringify([lane, clientId, this.#addresses.has(address) && address])
  }

  async #load(): Promise<void> {
    const consumers = await this.#list().catch(() => null)
    if (consumers === null) return
    this.#clientIds = new Set(consumers.map(({ inbox }) => inbox))
    this.#addresses.clear()
    for (const { address } of consumers)
      if (address) this.#addresses.set(address, (this.#addresses.get(address) ?? 0) + 1)
  }
}
