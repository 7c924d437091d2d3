/** The refusals that a caller must tell apart from other errors with the same code. */
import { BrokerError } from '../base/errors.ts'

/**
 * A publish exceeds a quota because of its own topic, size or retain flag. Unlike with a rate, waiting does not help, and
 * other messages are still accepted.
 */
export class MessageOverQuota extends BrokerError {
  constructor(message: string) {
    super('QUOTA_EXCEEDED', message)
  }
}

/** A message does not fit its tenant's quotas of retained messages. */
export class RetainedOverQuota extends MessageOverQuota {}

/** Whether a quota refused a publish. */
export function isOverQuota(error: unknown): error is BrokerError {
  return error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED'
}

/** A queue with backpressure has no space for a message. */
export class QueueFull extends BrokerError {
  /** True if the refusal came before any receiver had the message. */
  readonly isUndelivered: boolean
  /** The client id of the session, or the filter of the shared subscription. */
  readonly owner: string
  /** Set if the publisher should wait instead of failing. It calls `retry` once, and returns a function that cancels that. */
  wait: ((retry: () => void) => () => void) | null = null

  constructor(owner: string, isUndelivered = false, queue = `the queue of ${JSON.stringify(owner)}`) {
    super('OVERLOADED', `Cannot queue a message: ${queue} is full; retry later`)
    this.owner = owner
    this.isUndelivered = isUndelivered
  }
}

/** A rule refused a publish. No receiver has the message, a retry would be refused too, and later ones are not affected. */
export class MessageRefused extends BrokerError {
  /** True if the rule has failed, and the message is stored as its dead letter. */
  readonly isDeadLetter: boolean

  constructor(message: string, isDeadLetter = false) {
    super('INVALID_ARGUMENT', message)
    this.isDeadLetter = isDeadLetter
  }

  /** Payload Format Invalid. */
  override get reasonCode(): number {
    return 0x99
  }
}

/** A barrier refused a publish temporarily. No receiver has the message, so its retry is no repeat. */
export class MessageBarred extends BrokerError {
  constructor(cause: string) {
    super('UNAVAILABLE', `Cannot publish: ${cause}; retry later`)
  }
}

/** Whether a publish that failed with this error, and whose publisher waits for the outcome, has reached no receiver. */
export function isUndelivered(error: Error): boolean {
  return error instanceof QueueFull ? error.isUndelivered : error instanceof MessageBarred || isOverQuota(error)
}

/** A request was refused because its tenant is suspended or being deleted. */
export class TenantInactive extends BrokerError {
  readonly state: 'suspended' | 'deleting'

  constructor(tenant: string, state: TenantInactive['state'], code: 'NOT_AUTHORIZED' | 'CONFLICT' = 'NOT_AUTHORIZED') {
    super(code, `Tenant "${tenant}" is ${state === 'deleting' ? 'being deleted' : state}`)
    this.state = state
  }
}
