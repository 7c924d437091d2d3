import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { isReadFailure } from '../../engine/disk/errors.ts'

interface Damaged {
  readonly id: string
  readonly group: { readonly singleVoter: boolean }
  readonly range: { halt(reason: string): void }
}

const logged = new WeakSet<Damaged>()

/**
 * Converts a query's exception into an error for the client, and logs corruption once per replica. A corrupt replica is
 * halted so that it is rebuilt, unless it is the only voter, which keeps serving its readable data.
 */
export function queryFailed(replica: Damaged, cause: unknown, log: Logger): BrokerError {
  if (!isReadFailure(cause)) {
    if (cause instanceof BrokerError) return cause
    return new BrokerError('INVALID_ARGUMENT', 'The query failed', { cause })
  }
  if (!replica.group.singleVoter) replica.range.halt(`its data cannot be read: ${cause.message}`)
  if (logged.has(replica)) return cause
  logged.add(replica)
  log.error({ range: replica.id, err: cause }, `Cannot read stored data of range "${replica.id}": ${cause.message}`)
  return cause
}
