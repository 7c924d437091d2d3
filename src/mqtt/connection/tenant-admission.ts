/** What a client asks for more often than its tenant may waits for its turn, and is refused where that takes too long. */
import type { Rate } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { FilterOutcome, FilterRequest } from '../session/effects.ts'
import { forgetWithdrawn } from '../subscriptions/acl-revocation.ts'
import type { Subscriptions } from '../subscriptions/subscriptions.ts'
import type { Connection } from './connection.ts'

/** Longest wait for a rate. It slows a client that comes again as soon as it is refused, too. */
const WAIT_MS = 1_000
/**
 * A CONNECT stands by for so much longer. A refused client comes again, and each time costs all tenants as much as one that is
 * let in (bench: `isolation`). One that gives up after ten seconds still hears why.
 */
const STANDBY_MS = 7_000

const TOO_FAST = {
  type: 'refused',
  reasonCode: REASON.CONNECTION_RATE_EXCEEDED,
  reason: 'The tenant has used up its connects of this second',
} as const

/**
 * Makes an authenticated connection its tenant's, and calls `attach` when that may have another. Those that had to wait go on one by
 * one, also when all are refused at once. They wait by the hundred, and each collection copies them: so without a promise.
 */
export function connectInTurn(connection: Connection, attach: () => void): void {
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
      else connection.control.end(TOO_FAST)
      connection.unblock()
    }
    if (waits) front.turn.later({ tenant, opens: true, alone: true, resume })
    else resume()
  }
  connection.block()
  connection.use.rates.connectsPerSecond.ask(1, front.clock.monotonic() + WAIT_MS, answered, STANDBY_MS)
  waits = true
}

export function subscribeInTurn(
  connection: Connection,
  subscriptions: Subscriptions,
  filters: readonly FilterRequest[],
): Promise<FilterOutcome[]> {
  const { use, control, front } = connection
  forgetWithdrawn(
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

/** MQTT knows no refusal for it that a client could act on: it waits as long as it takes. */
export function unsubscribeInTurn(
  connection: Connection,
  subscriptions: Subscriptions,
  filters: readonly string[],
): Promise<boolean[]> {
  forgetWithdrawn(connection, filters)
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

/** At once where there is room. Else nothing is read until then, as nothing may overtake it. */
function whenAllowed(
  connection: Connection,
  rate: Rate,
  amount: number,
  untilMs: number,
  then: (granted: boolean) => void,
): void {
  let state: 'asked' | 'answered' | 'waits' = 'asked'
  rate.ask(amount, untilMs, (granted) => {
    if (connection.session.state !== 'closed') then(granted)
    if (state === 'waits') connection.unblock()
    state = 'answered'
  })
  if ((state as string) === 'answered') return
  state = 'waits'
  connection.block()
}
