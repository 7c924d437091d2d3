import { BrokerError } from '../../base/errors.ts'
import { tenantOfKey } from '../client/tenant-shares.ts'
import type { PartialRefusal } from '../client/transport.ts'
import type { MetaCommand, MetaState } from '../meta/index.ts'
import { hasNotices, noticeOf, tenantsOfCommand } from '../meta/tenant-deletions.ts'
import type { ServiceName } from '../range/coprocessor.ts'

/** Returns the tenants that a request to a range concerns. A query has no `command`. */
export function tenantsOfRequest(service: ServiceName, key: Uint8Array, command: unknown): string[] {
  if (service !== 'cluster') return [tenantOfKey(key)]
  return command === undefined ? [] : tenantsOfCommand(command as MetaCommand)
}

/**
 * Refuses the requests that a process sends for a tenant whose deletion it has missed. They come from the former
 * customer, and must not touch the data of the next. Returns null if there is no such request.
 */
export function fenceRefusal(
  state: MetaState,
  from: string,
  service: ServiceName,
  { keys, commands }: { keys: readonly Uint8Array[]; commands?: readonly unknown[] },
): BrokerError | null {
  if (!hasNotices(state, from)) return null
  const isFenced = (tenant: string): boolean => noticeOf(state, from, tenant)?.isFenced === true
  const refused = keys.flatMap((key, at) => (tenantsOfRequest(service, key, commands?.[at]).some(isFenced) ? at : []))
  if (refused.length === 0) return null
  const hint: PartialRefusal = { refused }
  return new BrokerError('NOT_AUTHORIZED', 'The tenant was deleted while this node was unreachable', { hint })
}
