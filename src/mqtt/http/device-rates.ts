import { setBounded } from '../../base/bounded-map.ts'
import { TokenBucket } from '../../base/token-bucket.ts'
import { REASON } from '../codec/index.ts'
import type { Services } from '../services.ts'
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

/** Enforces the per-client rates by user and client id, because a device may open a new connection for each request. */
export class DeviceRates {
  readonly #services: Services<'clock' | 'events'>
  readonly #rates = new Map<string, Rate>()

  constructor(services: Services<'clock' | 'events'>) {
    this.#services = services
  }

  /** Throws if the device has used up a rate. Otherwise it charges `amount`, which may overdraw the rate. */
  take(device: Device, setting: Setting, amount: number): void {
    const { tenant, clientId, identity, socket } = device
    const limit = device.settings[setting]
    if (limit === 0) return
    const nowMs = this.#services.clock.monotonic()
    const key = [setting, tenant, identity.user, device.isAssigned ? socket.remoteAddress : clientId].join('\0')
    let rate = this.#rates.get(key)
    if (rate?.bucket.perSecond !== limit) {
      rate = { bucket: new TokenBucket(limit, nowMs), reportedAtMs: Number.NEGATIVE_INFINITY }
    }
    setBounded(this.#rates, key, rate, RATES_MAX)
    const waitMs = rate.bucket.waitMs(nowMs)
    if (waitMs === 0) return rate.bucket.spend(amount)
    const reasonCode = REASON.MESSAGE_RATE_TOO_HIGH
    if (nowMs - rate.reportedAtMs >= REPORT_INTERVAL_MS) {
      rate.reportedAtMs = nowMs
      this.#services.events.report('tenant.quota', tenant, clientId, reasonCode, { resource: setting, limit })
    }
    const refusal = new RequestRefused(429, `The client has exceeded ${setting} (${limit})`, reasonCode)
    refusal.retryAfterSeconds = Math.ceil(waitMs / 1000)
    throw refusal
  }
}
