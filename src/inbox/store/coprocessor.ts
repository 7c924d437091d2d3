import type { Coprocessor, MutateContext, Mutation, Reader } from '../../kv/range/coprocessor.ts'
import { isTenantRemoval, withTenantRemoval } from '../../kv/range/tenant-removal.ts'
import { INBOX_REMOVER } from '../tenants/store/tenant-removal.ts'
import { dueCommands, mergeIndexes, nextDue } from '../timers/store/timers.ts'
import { decodeCommands, encodeCommands } from './codec.ts'
import { type Effect, mayRepeat } from './effects.ts'
import { alignSplitKey } from './schema.ts'
import { type Command, definitionOf, type InboxQueryResult, QUERY_TABLE, type Query, type Response } from './tables.ts'
import { InboxTxn } from './transaction.ts'

export type InboxCoprocessor = Coprocessor<Command, Response, Query, InboxQueryResult, Effect>

/**
 * The state machine of an `inbox` range, which stores sessions and their queues. It accepts a session's commands only
 * from the connection that currently owns the session.
 */
export const inboxCoprocessor: InboxCoprocessor = {
  service: 'inbox',
  lazyResults: true,
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  grows: (command) => definitionOf(command).grows,
  isBackground: (command) => definitionOf(command).isBackground,
  alignSplitKey,
  erases: isTenantRemoval,
  mutate: withTenantRemoval(mutate, INBOX_REMOVER),
  query: (request, reader, context) => QUERY_TABLE.get(request.type)?.read(request, reader, context) ?? null,
  scanOf: (request) => QUERY_TABLE.get(request.type)?.scan?.(request) ?? null,
  isExport: (request) => request.type === 'export',
  due: dueCommands,
  nextDueMs: nextDue,
  merge: mergeIndexes,
}

function mutate(commands: readonly Command[], reader: Reader, context: MutateContext): Mutation<Response, Effect> {
  const txn = new InboxTxn(reader, context)
  const responses: Response[] = []
  let changesRoutes = false
  for (const command of commands) {
    const definition = definitionOf(command)
    responses.push(definition.apply(txn, command))
    changesRoutes ||= definition.changesRoutes
  }
  const { writes, effects } = txn.finish()
  return { responses, writes, effects, urgent: changesRoutes || !effects.every(mayRepeat) }
}
