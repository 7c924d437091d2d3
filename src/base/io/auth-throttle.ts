import { isIPv6 } from 'node:net'
import { setBounded } from '../bounded-map.ts'
import type { Clock } from '../clock.ts'
import { TokenBucket } from '../token-bucket.ts'

/** Number of failed authentication attempts that an address may make in quick succession before it is throttled. */
const BURST = 10
/**
 * Once an address has used up its initial allowance of failed authentication attempts, it may make this many attempts
 * per second.
 */
const ATTEMPTS_PER_SECOND = 1
/** Maximum tracked addresses. Above it, the address whose last failure is oldest is evicted. */
const ADDRESSES_MAX = 10_000

/**
 * Throttles the guessing of API tokens per client address. Once an address has used up its allowed failures, only one
 * token per second is checked, valid or not.
 */
export class AuthThrottle {
  readonly #clock: Clock
  readonly #buckets = new Map<string, TokenBucket>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  tooMany(address: string): boolean {
    const bucket = this.#buckets.get(keyOf(address))
    return bucket !== undefined && bucket.refill(this.#clock.monotonic()) < 1
  }

  /** Records a failed attempt. Returns true if the address is now throttled. */
  count(address: string): boolean {
    const nowMs = this.#clock.monotonic()
    const key = keyOf(address)
    const bucket = this.#buckets.get(key) ?? new TokenBucket(ATTEMPTS_PER_SECOND, nowMs, BURST)
    bucket.refill(nowMs)
    bucket.spend(1)
    setBounded(this.#buckets, key, bucket, ADDRESSES_MAX)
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
