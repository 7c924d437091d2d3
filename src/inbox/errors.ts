import { BrokerError } from '../base/errors.ts'
import type { InboxKey } from './contract.ts'

/** The error for a call on a session that has ended or that another connection owns. */
export function conflict({ tenant, inbox }: InboxKey): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `Cannot act on session "${inbox}" of tenant "${tenant}": another connection owns it, or it has ended`,
  )
}
