import { splitLogin } from '../../auth/index.ts'
import { setBounded } from '../../base/collections/bounded-map.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { LaneKey } from './wait-queue.ts'

/** Maximum number of remembered lanes of tenants, and of remembered addresses. The oldest entry is forgotten first. */
const REMEMBERED_MAX = 10_000
/** For this long after a failed login, an address has no access to its tenant's lane. */
const DISTRUST_MS = 60_000

/**
 * Assigns new connections to the lanes between which admissions are divided. A client is authenticated only after it is
 * admitted, so its tenant is just a claim. The claim is believed if the tenant has logged in on this node before, and
 * none of its logins from the client's address has failed recently. Wrong passwords therefore compete with each other,
 * and not with the clients of the tenant that they name, or with other tenants behind the same proxy.
 *
 * Each listener has its own lanes, so that a back end on a separate port does not wait among its tenant's devices.
 */
export class Lanes {
  /** The verified lanes, by name. */
  readonly #tenants = new Map<string, LaneKey>()
  /** The monotonic time of the last failed login, by address and verified lane. All other claims of an address share a key. */
  readonly #failures = new Map<string, number>()
  readonly #clock: Pick<Clock, 'monotonic'>

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** The lane of a connection whose CONNECT has this user name. */
  ofClaim(listener: string, username: string | null, address: string): LaneKey {
    const name = claimedName(listener, username)
    const known = this.#tenants.get(name)
    const failedMs = this.#failures.get(failureKey(address, known))
    const isDistrusted = failedMs !== undefined && this.#clock.monotonic() - failedMs < DISTRUST_MS
    if (known !== undefined && !isDistrusted) return known
    return { name: `?${isDistrusted ? networkOf(address) : ''} ${name}`, isVerified: false }
  }

  /** The lane of a connection of which only the address is known, as before a TLS handshake. */
  ofAddress(listener: string, address: string): LaneKey {
    return { name: `?${networkOf(address)} ${listener}`, isVerified: false }
  }

  /** Records a successful login, and returns the tenant's lane. */
  accepted(listener: string, tenant: string): LaneKey {
    const name = `${listener} ${tenant}`
    const known = this.#tenants.get(name)
    if (known !== undefined) return known
    const key = { name, isVerified: true }
    setBounded(this.#tenants, name, key, REMEMBERED_MAX)
    return key
  }

  /** Records a login that failed because of its credentials. */
  failed(listener: string, username: string | null, address: string): void {
    const key = failureKey(address, this.#tenants.get(claimedName(listener, username)))
    setBounded(this.#failures, key, this.#clock.monotonic(), REMEMBERED_MAX)
  }
}

function claimedName(listener: string, username: string | null): string {
  return `${listener} ${splitLogin(username ?? '').tenant}`
}

function failureKey(address: string, lane: LaneKey | undefined): string {
  return lane === undefined ? address : `${address} ${lane.name}`
}

/** Returns the first three groups of an address: its /24 network for IPv4, and about its /48 network for IPv6. */
function networkOf(address: string): string {
  return address.split(/[.:]/, 3).join('.')
}
