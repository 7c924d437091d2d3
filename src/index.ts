/** The package's library entry: runs a broker inside a Node.js program. See docs/embedding.md. */
export { BrokerError, type ErrorCode } from './base/errors.ts'
export { startBroker } from './node/embedded/broker.ts'
export type * from './node/embedded/types.ts'
export type * from './plugin/contract.ts'
