import { BrokerError } from '../base/errors.ts'
import type { InboxKey } from './contract.ts'

/** The error for a call on a session that has ended or that another connection owns. */
export function conflict({ tenant, inbox }: InboxKey): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `Cannot change session "${inbox}" of tenant "${tenant}": another connection has taken it over, or it has ended`,
  )
}
