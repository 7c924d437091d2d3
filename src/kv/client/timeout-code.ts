import { BrokerError } from '../../base/errors.ts'

/**
 * A call fails after this many ms without a response if no quorum of its range is reachable, so a partitioned node
 * rejects requests within 5 s. If a quorum is reachable the call waits longer, to allow for an election.
 */
export const CUT_OFF_MS = 4_000

/**
 * Returns the error code for a call that timed out: NO_QUORUM if the last replica contacted knew no leader, otherwise
 * TIMEOUT.
 */
export function overdueCode(last: Error | null): 'NO_QUORUM' | 'TIMEOUT' {
  if (!(last instanceof BrokerError) || last.code !== 'NOT_LEADER') return 'TIMEOUT'
  return (last.hint as { leader?: string | null } | null)?.leader == null ? 'NO_QUORUM' : 'TIMEOUT'
}
