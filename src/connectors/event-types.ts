import { globMatches } from '../base/text/glob.ts'
import type { EventType } from '../events/index.ts'

/** The types of client events that a connector can forward. The pattern `client.*` selects all of them. */
export const CLIENT_EVENT_TYPES: readonly EventType[] = [
  'client.connected',
  'client.disconnected',
  'subscribe.acknowledged',
  'unsubscribe.acknowledged',
]

/** Returns the client event types that any of the patterns selects. */
export function clientEventTypes(patterns: readonly string[]): EventType[] {
  return CLIENT_EVENT_TYPES.filter((type) => patterns.some((each) => each === 'client.*' || globMatches(each, type)))
}
