import { isIPv6 } from 'node:net'
import { setBounded } from '../../base/collections/bounded-map.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../base/time/clock.ts'
import { keyOfStoredToken, STORED_TOKEN_PREFIX } from './api-access.ts'

/** Number of failed authentication attempts that an address may make in quick succession before it is throttled. */
const BURST = 10
/**
 * Once an address has used up its initial allowance of failed authentication attempts, it may make this many attempts
 * per second.
 */
const ATTEMPTS_PER_SECOND = 1
/** Maximum tracked addresses. Above it, the address whose last failure is oldest is evicted. */
const ADDRESSES_MAX = 10_000

/** A stored token has at least 34 bytes in base64url. */
const STORED_FORM = new RegExp(`^${STORED_TOKEN_PREFIX}[\\w-]{46,}$`)
/** The `tenant/name` in a stored token. A chosen token can have the same prefix and length, but does not decode to this. */
const STORED_KEY = /^[\p{L}\p{N}_.:@-]*\/[\p{L}\p{N}_@-]+$/u
/** The output of `flockmq init`, of the Helm chart, and of `openssl rand` with `-hex 24` or more, or with `-base64 32`. */
const RANDOM_FORM = /^(?:[\da-f]{48,128}|(?=.*[a-z])(?=.*[A-Z])[\dA-Za-z+/]{43}[\dA-Za-z=])$/
/** Filler such as `deadbeefdeadbeef…` repeats itself. Fewer than one in a billion random tokens do. */
const REPETITION = /(?=(.{12})).+\1/

/**
 * Throttles the guessing of API tokens per client address. Once an address has used up its allowed failures, only one
 * token per second is checked, valid or not. A generated token cannot be guessed, so it is always checked.
 */
export class AuthThrottle {
  readonly #clock: Clock
  readonly #buckets = new Map<string, TokenBucket>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Returns the result of `find`, which looks up the token, or `throttled`. Whether it is called depends only on the
   * form of the given token, so a throttled address learns nothing about tokens of other forms.
   * @param onThrottled called if this failure has used up the address's allowance
   */
  check<Caller>(
    address: string,
    token: string,
    find: () => Caller | null,
    onThrottled: () => void,
  ): Caller | null | 'throttled' {
    // A deleted or expired token is no guess.
    if (STORED_FORM.test(token) && STORED_KEY.test(keyOfStoredToken(token))) return find()
    if (this.#tooMany(address)) return (RANDOM_FORM.test(token) && !REPETITION.test(token) && find()) || 'throttled'
    const caller = find()
    if (caller === null && this.#count(address)) onThrottled()
    return caller
  }

  #tooMany(address: string): boolean {
    const bucket = this.#buckets.get(keyOf(address))
    return bucket !== undefined && bucket.refill(this.#clock.monotonic()) < 1
  }

  /** Records a failed attempt. Returns true if the address is now throttled. */
  #count(address: string): boolean {
    const nowMs = this.#clock.monotonic()
    const key = keyOf(address)
    const bucket = this.#buckets.get(key) ?? new TokenBucket(ATTEMPTS_PER_SECOND, nowMs, BURST)
    bucket.refill(nowMs)
    bucket.spend(1)
    setBounded(this.#buckets, key, bucket, ADDRESSES_MAX)
    return this.#tooMany(address)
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
