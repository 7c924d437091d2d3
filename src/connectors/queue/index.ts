export type { QueueParts } from './parts.ts'
export { InboxConnectorQueues } from './queues.ts'
