import { isIPv6 } from 'node:net'
import type { Clock } from '../base/clock.ts'

/** Failed attempts that an address may make in a burst. */
const BURST = 10
/** The allowance of an address grows by one attempt in this time. */
const REFILL_MS = 1_000
/** Maximum tracked addresses. Above it, the address whose last failure is oldest is evicted. */
const ADDRESSES_MAX = 10_000

/**
 * Throttles token guessing per address. After a burst of failures, only one token per second is checked, valid or not.
 */
export class AuthThrottle {
  readonly #clock: Clock
  /** Per address, the monotonic time at which its full allowance is restored. */
  readonly #untilMs = new Map<string, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  tooMany(address: string): boolean {
    const untilMs = this.#untilMs.get(keyOf(address)) ?? 0
    return untilMs - this.#clock.monotonic() > (BURST - 1) * REFILL_MS
  }

  /** Records a failed attempt. Returns true if the address is now throttled. */
  count(address: string): boolean {
    const nowMs = this.#clock.monotonic()
    const key = keyOf(address)
    const untilMs = Math.max(this.#untilMs.get(key) ?? 0, nowMs) + REFILL_MS
    this.#untilMs.delete(key)
    this.#untilMs.set(key, untilMs)
    if (this.#untilMs.size > ADDRESSES_MAX) this.#untilMs.delete(this.#untilMs.keys().next().value!)
    return this.tooMany(address)
  }
}

/** Groups IPv6 addresses by their /64 prefix, because one host usually controls a whole /64. */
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
