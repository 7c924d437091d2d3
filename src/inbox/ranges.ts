/** Sends commands and queries to the range of their key, and gives each result the type that its table declares. */

import type { RangeClient } from '../kv/client/client.ts'
import type { InboxKey, SessionHandle } from './contract.ts'
import { conflict } from './errors.ts'
import type { Fenced } from './store/command.ts'
import { inboxStart } from './store/schema.ts'
import type { Command, InboxQueryResult, Query, Response } from './store/tables.ts'

export type InboxRanges = RangeClient<Command, Response, Query, InboxQueryResult>

export function propose<Sent extends Command>(
  ranges: Pick<InboxRanges, 'mutate'>,
  command: Sent,
): Promise<Response<Sent['type']>> {
  return ranges.mutate(command.key, command) as Promise<Response<Sent['type']>>
}

export function queryAt<Sent extends Query & { key: Uint8Array }>(
  ranges: Pick<InboxRanges, 'query'>,
  query: Sent,
  options?: { deadlineMs?: number },
): Promise<InboxQueryResult<Sent['type']>> {
  return ranges.query(query.key, query, options) as Promise<InboxQueryResult<Sent['type']>>
}

/** Proposes a command of a session's owner. Fails with CONFLICT if the session has ended, or has another owner. */
export async function proposeAs<Sent extends Command>(
  ranges: InboxRanges,
  owner: SessionHandle,
  command: Sent,
): Promise<Exclude<Response<Sent['type']>, 'conflict'>> {
  const response = await ranges.mutate(command.key, command)
  if (response === 'conflict') throw conflict(owner)
  return response as Exclude<Response<Sent['type']>, 'conflict'>
}

export function inboxKey({ tenant, inbox }: InboxKey): Buffer {
  return inboxStart(tenant, inbox)
}

export function fenceOf(owner: SessionHandle): Fenced {
  return { key: inboxKey(owner), incarnation: owner.incarnation, connection: owner.connection }
}
