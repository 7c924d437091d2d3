import { BrokerError } from '../base/errors.ts'
import type { RouteChanged } from '../dist/index.ts'
import { type EventBus, eventFailureReason } from '../events/index.ts'
import { ownerNameOf } from '../inbox/index.ts'

/** Returns a callback that emits an event for each route that this node adds or removes. */
export function routeEventReporter(events: EventBus): RouteChanged {
  return ({ op, tenant, filter, receiver }, error) => {
    const client = receiver.kind === 'inbox' ? ownerNameOf(receiver.inbox) : ''
    const detail = { filter, receiver: receiver.kind }
    // Do not report a route change that failed because this node is shutting down. The failure is harmless, because the
    // other nodes will remove all of this node's routes.
    if (error instanceof BrokerError && error.code === 'CLOSED') return
    if (error !== null) {
      const failure = { ...detail, reason: eventFailureReason(error), message: error.message }
      return events.report('route.failed', tenant, client, 0, failure)
    }
    const type = op === 'add' ? 'route.added' : 'route.removed'
    if (events.enabled(type)) events.report(type, tenant, client, 0, detail)
  }
}
