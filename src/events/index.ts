export {
  DROP_REASONS,
  type DropReason,
  EVENTS,
  type EventDetail,
  type EventLevel,
  type EventType,
  eventFailureReason,
} from './catalogue.ts'
export { DropCounters, OTHER_TENANTS } from './drop-counters.ts'
export { type EndedSession, EndedSessionLog } from './ended-sessions.ts'
export { EventBus, type EventBusOptions } from './event-bus.ts'
export { ReservedTopics } from './reserved-topics.ts'
