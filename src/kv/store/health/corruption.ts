import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { isReadFailure } from '../../engine/disk/errors.ts'

interface Damaged {
  readonly id: string
  readonly group: { readonly sole: boolean }
  readonly range: { halt(reason: string): void }
}

const told = new WeakSet<Damaged>()

/**
 * Why a query has no answer. Where the disk has damaged data, a replica that others can replace is halted, and so is made
 * anew; a sole one serves on what is left, and says so once.
 */
export function queryFailed(host: Damaged, cause: unknown, log: Logger): BrokerError {
  if (!isReadFailure(cause)) {
    if (cause instanceof BrokerError) return cause
    return new BrokerError('INVALID_ARGUMENT', 'Cannot read: the query failed', { cause })
  }
  if (!host.group.sole) host.range.halt(`its data cannot be read: ${cause.message}`)
  if (told.has(host)) return cause
  told.add(host)
  log.error({ range: host.id, err: cause }, `Some data of range "${host.id}" cannot be read: ${cause.message}`)
  return cause
}
