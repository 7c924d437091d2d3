import { KEY_SPACES } from '../kv/key-spaces.ts'

export const DELAYED_GATE = KEY_SPACES.delayed.gate

export type { DelayedOutlet } from './batch-publisher.ts'
export type * from './contract.ts'
export { civilDueTime, withDueTime } from './due-time.ts'
export type { DelayedStoreClient } from './store-client.ts'
export { innerTopic, isDelayedTopic, parseDelayedTopic } from './topic.ts'
