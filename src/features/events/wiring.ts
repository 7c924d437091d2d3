import { reportNodeEvents } from '../cluster/node-events.ts'
import type { ServingParts } from '../node-parts.ts'
import { hasCurrentMetadata } from '../node-parts.ts'
import { EventHistory } from './history.ts'
import { eventRoutes } from './routes.ts'

/** Starts reporting the changes of the other nodes as events, and returns the routes that list recent events. */
export function wireEvents(parts: ServingParts) {
  const hasJoined = () => hasCurrentMetadata(parts)
  const stopNodeEvents = reportNodeEvents({ underlay: parts.cluster.underlay, events: parts.plugins.events, hasJoined })
  parts.stops.push(async () => stopNodeEvents())
  return eventRoutes(new EventHistory(parts.diagnostics))
}
