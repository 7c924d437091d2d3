import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Coprocessor, MutateContext, Mutation, Reader } from '../../kv/range/coprocessor.ts'
import { isTenantRemoval, withTenantRemoval } from '../../kv/range/tenant-removal.ts'
import { INBOX_REMOVER } from '../tenants/store/tenant-removal.ts'
import { dueCommands, mergeIndexes, nextDue } from '../timers/store/timers.ts'
import { decodeCommands, encodeCommands } from './codec.ts'
import { type Effect, mayRepeat } from './effects.ts'
import { alignSplitKey } from './schema.ts'
import { type Command, definitionOf, type InboxQueryResult, QUERY_TABLE, type Query, type Response } from './tables.ts'
import { InboxTxn } from './transaction.ts'

/** A shorter run of inserts reads its queues one by one, through the engine's cache. */
const READ_TOGETHER_MIN = 64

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
  for (let at = 0, runEnd = 0; at < commands.length; at++) {
    if (at === runEnd) {
      runEnd = endOfRun(commands, at)
      if (runEnd - at >= READ_TOGETHER_MIN) txn.loadQueues(commands.slice(at, runEnd))
    }
    const command = commands[at]!
    const definition = definitionOf(command)
    responses.push(definition.apply(txn, command))
    changesRoutes ||= definition.changesRoutes
  }
  const { writes, effects } = txn.finish()
  return { responses, writes, effects, urgent: changesRoutes || !effects.every(mayRepeat) }
}

/** Returns the end of the inserts from `first` on that have one message and ascending keys, as a broadcast's slices do. */
function endOfRun(commands: readonly Command[], first: number): number {
  let end = first + 1
  for (; end < commands.length; end++) {
    const previous = commands[end - 1]!
    const command = commands[end]!
    if (previous.type !== 'insert' || command.type !== 'insert' || previous.message !== command.message) break
    if (compareBytes(previous.key, command.key) >= 0) break
  }
  return end
}
