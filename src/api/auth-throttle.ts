import { isIPv6 } from 'node:net'
import type { Clock } from '../base/clock.ts'

/** Wrong tokens that an address may send at once. */
const BURST = 10
/** One is forgiven in this time. */
const FORGIVEN_MS = 1_000
/** Addresses that are watched; beyond that the one that was quiet longest is forgotten. */
const ADDRESSES_MAX = 10_000

/** Slows down who tries tokens: after a burst one a second is looked at, whatever it is. */
export class Guesses {
  readonly #clock: Clock
  /** By address: when its last guess is forgiven. */
  readonly #untilMs = new Map<string, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  tooMany(address: string): boolean {
    const untilMs = this.#untilMs.get(keyOf(address)) ?? 0
    return untilMs - this.#clock.monotonic() > (BURST - 1) * FORGIVEN_MS
  }

  /** Counts a wrong one. True: that was the last which is looked at for now. */
  count(address: string): boolean {
    const nowMs = this.#clock.monotonic()
    const key = keyOf(address)
    const untilMs = Math.max(this.#untilMs.get(key) ?? 0, nowMs) + FORGIVEN_MS
    this.#untilMs.delete(key)
    this.#untilMs.set(key, untilMs)
    if (this.#untilMs.size > ADDRESSES_MAX) this.#untilMs.delete(this.#untilMs.keys().next().value!)
    return this.tooMany(address)
  }
}

/** Whoever has one IPv6 address has 2^64 of them. */
function keyOf(address: string): string {
  if (!isIPv6(address) || address.startsWith('::ffff:')) return address
  const [head = '', tail = ''] = address.split('::')
  const first = head.split(':')
  const last = tail === '' ? [] : tail.split(':')
  const groups = address.includes('::')
    ? [...first, ...Array(8 - first.length - last.length).fill('0'), ...last]
    : first
  return groups.slice(0, 4).join(':')
}
