/**
 * Applies the tenant's rate limits to CONNECT, SUBSCRIBE and UNSUBSCRIBE. A request over the limit waits, and is
 * refused if the wait is too long.
 */
import type { RateQuota } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { forgetRevoked } from '../subscriptions/acl-revocation.ts'
import type { Subscriptions } from '../subscriptions/subscriptions.ts'

/** Maximum wait for a rate limit. It also slows down a client that retries as soon as it is refused. */
const WAIT_MS = 1_000
/**
 * Additional time that a CONNECT may wait. A refused client retries, and each retry costs as much as an accepted
 * CONNECT (bench: `isolation`). The total stays below a typical client timeout of 10 s, so the client still gets the
 * reason.
 */
const STANDBY_MS = 7_000

const TOO_FAST = {
  type: 'refused',
  reasonCode: REASON.CONNECTION_RATE_EXCEEDED,
  reason: 'The tenant has exceeded its connection rate limit',
} as const

/**
 * Binds an authenticated connection to its tenant, and calls `attach` once the tenant's connection rate allows it.
 * Connections that had to wait resume one per turn, even when all are refused together. Uses callbacks instead of
 * promises, because hundreds may wait and every garbage collection copies them.
 */
export function connectWithinRate(connection: Connection, attach: () => void): void {
  const { front, session } = connection
  const { tenant } = session.identity!
  connection.tenant = tenant
  connection.traffic = connection.output.traffic = front.traffic.of(tenant)
  connection.use = front.table.quotas.of(tenant)
  connection.clientId = session.agreement!.clientId
  let waits = false
  const answered = (granted: boolean) => {
    const resume = () => {
      if (session.state === 'closed') return
      if (granted) attach()
      else connection.control.step(TOO_FAST)
      connection.unblock()
    }
    if (waits) front.turn.later({ tenant, isConnecting: true, alone: true, resume })
    else resume()
  }
  connection.block()
  connection.use.rates.connectsPerSecond.acquire(1, front.clock.monotonic() + WAIT_MS, answered, STANDBY_MS)
  waits = true
}

export function subscribeWithinRate(
  connection: Connection,
  subscriptions: Subscriptions,
  filters: readonly FilterRequest[],
): Promise<FilterOutcome[]> {
  const { use, control, front } = connection
  forgetRevoked(
    connection,
    filters.map(({ filter }) => filter),
  )
  const { persistentSubscribesPerSecond, transientSubscribesPerSecond } = use.rates
  const rate = control.persistent ? persistentSubscribesPerSecond : transientSubscribesPerSecond
  return new Promise((resolve, reject) =>
    whenAllowed(connection, rate, filters.length, front.clock.monotonic() + WAIT_MS, (granted) => {
      if (granted) subscriptions.subscribe(filters).then(resolve, reject)
      else resolve(filters.map(refused))
    }),
  )
}

function refused(request: FilterRequest): FilterOutcome {
  return { request, refusal: request.refusal || REASON.MESSAGE_RATE_TOO_HIGH, fresh: false }
}

/**
 * Unsubscribes under the tenant's rate limit. It waits without a timeout, because MQTT has no UNSUBSCRIBE refusal that
 * a client could act on.
 */
export function unsubscribeWithinRate(
  connection: Connection,
  subscriptions: Subscriptions,
  filters: readonly string[],
): Promise<boolean[]> {
  forgetRevoked(connection, filters)
  const { persistentUnsubscribesPerSecond, transientUnsubscribesPerSecond } = connection.use.rates
  const rate = connection.control.persistent ? persistentUnsubscribesPerSecond : transientUnsubscribesPerSecond
  connection.requestBegan(filters.length)
  return new Promise((resolve, reject) =>
    whenAllowed(connection, rate, filters.length, Number.POSITIVE_INFINITY, () => {
      const done = subscriptions.unsubscribe(filters).then(resolve, reject)
      void done.then(() => connection.requestEnded(filters.length))
    }),
  )
}

/**
 * Calls `then` synchronously if the rate allows it. Otherwise pauses reads until it does, so that no later packet
 * overtakes this one.
 */
function whenAllowed(
  connection: Connection,
  rate: RateQuota,
  amount: number,
  untilMs: number,
  then: (granted: boolean) => void,
): void {
  let state: 'asked' | 'answered' | 'waits' = 'asked'
  rate.acquire(amount, untilMs, (granted) => {
    if (connection.session.state !== 'closed') then(granted)
    if (state === 'waits') connection.unblock()
    state = 'answered'
  })
  if ((state as string) === 'answered') return
  state = 'waits'
  connection.block()
}
