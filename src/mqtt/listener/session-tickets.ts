/**
 * The keys of a listener's TLS session tickets. Every process derives the same keys, so none is stored or exchanged:
 *
 *     key = HKDF(ticket secret, salt: what the listener trusts, info: the day)
 *
 * A resumed session keeps the verdict on its client certificate. The salt therefore makes a ticket unreadable wherever
 * that verdict could differ, and a resumed session gets no new ticket, which would extend it. An unreadable ticket only
 * costs a full handshake.
 */

import { createHash, hkdfSync, randomBytes } from 'node:crypto'
import type { Server } from 'node:tls'
import { type KeySelection, selectTicketKeys } from '../../base/io/node-internals/sockets.ts'
import type { Clock } from '../../base/time/clock.ts'
import { RESUMPTION_SECONDS_MAX } from '../../rpc/tls/tls-policy.ts'
import type { ListenerOptions } from './contract.ts'
import { parseCertificates } from './pem.ts'

const DAY_MS = 86_400_000
/** The size of a key's name, of its two parts, and of an initialization vector. */
const PART_BYTES = 16
/** Initialization vectors are generated in batches, because each request for random bytes has a fixed cost. */
const IV_BATCH = 256
const [KEY_FAILED, KEY_UNKNOWN, KEY_FOUND] = [-1, 0, 1]

interface TicketKey {
  name: Buffer
  hmac: Buffer
  aes: Buffer
}

export class TicketKeys {
  readonly #secrets: readonly Buffer[]
  readonly #clock: Clock
  readonly #listener: ListenerOptions
  readonly #authorities: readonly { fingerprint: string; expiresAtMs: number }[]
  /** The first key encrypts, and all decrypt. They apply from `#fromMs` until `#untilMs`. */
  #keys: TicketKey[] = []
  #fromMs = 0
  #untilMs = 0
  #ivs = Buffer.alloc(0)

  /** @param ca all CA certificates that the listener trusts */
  constructor(secrets: readonly Buffer[], listener: ListenerOptions, ca: Buffer | null, clock: Clock) {
    this.#secrets = secrets
    this.#clock = clock
    this.#listener = listener
    this.#authorities = (ca === null ? [] : parseCertificates(ca)).map(({ x509 }) => ({
      fingerprint: x509.fingerprint256,
      expiresAtMs: Date.parse(x509.validTo),
    }))
  }

  /**
   * Makes the server's current secure context use these keys. The documented `setTicketKeys` takes only one key, so
   * each rotation would end all tickets. Without the callback or a secret, the context keeps its own random key.
   */
  install(server: Server, onBug: (error: unknown) => void): void {
    if (this.#secrets.length === 0) return
    selectTicketKeys(server, (name, encrypts) => {
      try {
        return this.#select(name, encrypts)
      } catch (error) {
        onBug(error)
        return [KEY_FAILED, Buffer.alloc(PART_BYTES), Buffer.alloc(PART_BYTES)]
      }
    })
  }

  #select(name: Buffer, encrypts: boolean): KeySelection {
    const nowMs = this.#clock.now()
    if (nowMs < this.#fromMs || nowMs >= this.#untilMs) this.#derive(nowMs)
    const current = this.#keys[0]!
    if (encrypts) return [KEY_FOUND, current.hmac, current.aes, current.name, this.#nextIv()]
    const key = this.#keys.find((each) => each.name.equals(name))
    // Node.js reads the two parts even if the key is unknown.
    return key === undefined ? [KEY_UNKNOWN, current.hmac, current.aes] : [KEY_FOUND, key.hmac, key.aes]
  }

  #derive(nowMs: number): void {
    const { name, tls } = this.#listener
    const { requireClientCert, ciphers = null, resumptionSeconds = RESUMPTION_SECONDS_MAX } = tls
    const valid = this.#authorities.filter(({ expiresAtMs }) => expiresAtMs > nowMs)
    const trusted = valid.map(({ fingerprint }) => fingerprint).sort()
    // The ciphers include the security level, which decides whether a weak client certificate is accepted.
    const salt = createHash('sha256')
      .update(JSON.stringify([name, requireClientCert, ciphers, resumptionSeconds, trusted]))
      .digest()
    const today = Math.floor(nowMs / DAY_MS)
    const earlier = Array.from({ length: Math.ceil((resumptionSeconds * 1000) / DAY_MS) }, (_, i) => today - 1 - i)
    // A node whose clock is ahead already uses tomorrow's key.
    const days = [today, ...earlier, today + 1]
    this.#keys = this.#secrets.flatMap((secret) => days.map((day) => deriveKey(secret, salt, day)))
    this.#fromMs = nowMs
    this.#untilMs = Math.min((today + 1) * DAY_MS, ...valid.map(({ expiresAtMs }) => expiresAtMs))
  }

  #nextIv(): Buffer {
    const ivs = this.#ivs.length > 0 ? this.#ivs : randomBytes(PART_BYTES * IV_BATCH)
    this.#ivs = ivs.subarray(PART_BYTES)
    return ivs.subarray(0, PART_BYTES)
  }
}

function deriveKey(secret: Buffer, salt: Buffer, day: number): TicketKey {
  const bytes = hkdfSync('sha256', secret, salt, `day ${day}`, 3 * PART_BYTES)
  const part = (index: number) => Buffer.from(bytes, index * PART_BYTES, PART_BYTES)
  return { name: part(0), hmac: part(1), aes: part(2) }
}
