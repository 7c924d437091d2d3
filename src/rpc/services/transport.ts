import { BrokerError } from '../../base/errors.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { Method } from './method.ts'

export interface CallLimits {
  /** The deadline of the RPC call in ms, or Infinity for none. */
  deadlineMs: number
  signal: AbortSignal | undefined
}

/** Carries calls to other nodes. Every failure is a BrokerError. */
export interface ServiceTransport {
  unary(node: Member, method: Method, request: object, limits: CallLimits): Promise<object>
  stream(node: Member, method: Method, request: object, limits: CallLimits): AsyncIterable<object>
}

/**
 * The call failed before the server ran the method. It is therefore safe to repeat on another node, even if the method
 * is not idempotent.
 */
export class NotExecutedError extends BrokerError {
  constructor(message: string) {
    super('UNAVAILABLE', message)
  }
}

/** The called node is down, or no connection to it could be opened. */
export class UnreachableError extends NotExecutedError {
  constructor(node: Member, reason: string) {
    super(`Node ${node.name} is unreachable: ${reason}`)
  }
}
