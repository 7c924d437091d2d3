export { CLIENT_EVENT_TYPES, clientEventTypes } from './client-events.ts'
export type { QueueParts } from './parts.ts'
export { InboxConnectorQueues } from './queues.ts'
