import type { TenantId } from '../domain/ids.ts'
import type { RangeClient } from '../kv/client/client.ts'
import type { DelayedCommand, DelayedResponse } from './store/codec.ts'
import type { DelayedQuery, DelayedQueryResult } from './store/queries.ts'
import { tenantStart } from './store/schema.ts'

export type DelayedRanges = RangeClient<DelayedCommand, DelayedResponse, DelayedQuery, DelayedQueryResult>

/** Sends a command to the range of its tenant. */
export function mutate<Command extends DelayedCommand>(ranges: DelayedRanges, command: Command) {
  type Response = DelayedResponse & { type: Command['type'] }
  return ranges.mutate(tenantStart(command.tenant), command) as Promise<Response>
}

/** Sends a linearizable query to the range of its tenant. */
export function read<Query extends DelayedQuery & { tenant: TenantId }>(ranges: DelayedRanges, query: Query) {
  type Result = DelayedQueryResult & { type: Query['type'] }
  return ranges.query(tenantStart(query.tenant), query) as Promise<Result>
}
