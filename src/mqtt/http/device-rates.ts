import { hash } from 'node:crypto'
import { setBounded } from '../../base/collections/bounded-map.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Device } from './login.ts'
import { RequestRefused } from './responses.ts'

/** Maximum remembered rates. The one that was used longest ago is forgotten first. */
const RATES_MAX = 50_000
/** Minimum interval between two events about one exceeded rate. */
const REPORT_INTERVAL_MS = 60_000

type Setting = 'publishesPerSecondMax' | 'readBytesPerSecondMax'

interface Rate {
  readonly bucket: TokenBucket
  reportedAtMs: number
}

/**
 * Enforces the per-client rates by user, because each request can have a new connection and client id. Anonymous devices
 * have no user, and are told apart by client id, or else by address.
 */
export class DeviceRates {
  readonly #deps: Dependencies<'clock' | 'events'>
  readonly #rates = new Map<string, Rate>()

  constructor(deps: Dependencies<'clock' | 'events'>) {
    this.#deps = deps
  }

  /** Throws if the device has used up a rate. Otherwise it charges `amount`, which may overdraw the rate. */
  take(device: Device, setting: Setting, amount: number): void {
    const { tenant, clientId, identity, socket } = device
    const limit = device.settings[setting]
    if (limit === 0) return
    const nowMs = this.#deps.clock.monotonic()
    const anonymous = device.isAssigned ? socket.remoteAddress : clientId
    // The limit is part of the key, so that logins with different limits do not refill each other's bucket.
    const name = [setting, limit, tenant, identity.user, identity.user === '' ? anonymous : ''].join('\0')
    const key = hash('sha256', name, 'base64') // A long name must not take more memory.
    const rate = this.#rates.get(key) ?? { bucket: new TokenBucket(limit, nowMs), reportedAtMs: -Infinity }
    setBounded(this.#rates, key, rate, RATES_MAX)
    const waitMs = rate.bucket.waitMs(nowMs)
    if (waitMs === 0) return rate.bucket.spend(amount)
    const reasonCode = REASON.MESSAGE_RATE_TOO_HIGH
    if (nowMs - rate.reportedAtMs >= REPORT_INTERVAL_MS) {
      rate.reportedAtMs = nowMs
      this.#deps.events.report('tenant.quota', tenant, clientId, reasonCode, { resource: setting, limit })
    }
    const refusal = new RequestRefused(429, `The client has exceeded ${setting} (${limit})`, reasonCode)
    refusal.headers['Retry-After'] = String(Math.ceil(waitMs / 1000))
    throw refusal
  }
}
