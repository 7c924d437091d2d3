import { BrokerError } from '../base/errors.ts'
import type { RouteChanged } from '../dist/index.ts'
import { type EventBus, failureWord } from '../events/index.ts'

/** Tells of routes that this node asked to be added or removed. */
export function tellRoutes(events: EventBus): RouteChanged {
  return ({ op, tenant, filter, receiver }, error) => {
    const client = receiver.kind === 'inbox' ? receiver.inbox : ''
    const detail = { filter, receiver: receiver.kind }
    // This node stops: the others take its routes back.
    if (error instanceof BrokerError && error.code === 'CLOSED') return
    if (error !== null) {
      const failure = { ...detail, reason: failureWord(error), message: error.message }
      return events.report('route.failed', tenant, client, 0, failure)
    }
    const type = op === 'add' ? 'route.added' : 'route.removed'
    if (events.enabled(type)) events.report(type, tenant, client, 0, detail)
  }
}
