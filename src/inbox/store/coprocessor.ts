import { unreachable } from '../../base/assert.ts'
import type { Coprocessor, MutateContext, Mutation, Reader } from '../../kv/range/coprocessor.ts'
import { isTenantRemoval, type TenantRemoval, withTenantRemoval } from '../../kv/range/tenant-removal.ts'
import { finishRestore, restore } from '../backup/store/restore.ts'
import { configure, retire } from '../connectors/store/connector.ts'
import { changePause } from '../dead-letters/store/dead-letter-pause.ts'
import { sweep, sweepInbox, swept } from '../fencing/store/fence-cleanup.ts'
import { enter, exit, fence, routed } from '../fencing/store/fencing.ts'
import {
  bind,
  closeMember,
  declineEntry,
  divideGroup,
  editGroupDeadLetters,
  failEntries,
  handoverDue,
  join,
  leave,
  openMember,
  setShare,
  trimMember,
} from '../groups/store/group.ts'
import { declare, undeclare } from '../groups/store/group-declaration.ts'
import { presencePublished } from '../presence/store/presence.ts'
import { discard, explainConflict, isFeedRevoked } from '../queue/store/discard.ts'
import { expireEntries, insert, received, reviewLimits, setLimits, trim } from '../queue/store/queue.ts'
import { confirmRefusal } from '../queue/store/refusal.ts'
import { receive, refuse, release } from '../sessions/store/qos2.ts'
import { attach, detach, due, expire, remove } from '../sessions/store/session.ts'
import { advance, confirm, subscribe, unsubscribe } from '../sessions/store/subscriptions.ts'
import { INBOX_REMOVER } from '../tenants/store/tenant-removal.ts'
import { dueCommands, indexSlice, mergeIndexes, nextDue, pruneTimers } from '../timers/store/timers.ts'
import { fired } from '../wills/store/will.ts'
import { decodeCommands, encodeCommands } from './codec.ts'
import type { Command, Effect, InboxQueryResult, Query, Response } from './command.ts'
import { query, scanOf } from './query.ts'
import { alignSplitKey } from './schema.ts'
import { InboxTxn } from './transaction.ts'

export type InboxCoprocessor = Coprocessor<Command, Response, Query, InboxQueryResult, Effect>

const ROUTE_COMMANDS: ReadonlySet<Command['type']> = new Set([
  'subscribe',
  'unsubscribe',
  'join',
  'leave',
  'configure',
  'retire',
  'declare',
  'undeclare',
])

/**
 * The state machine of an `inbox` range, which stores sessions and their queues. It accepts a session's commands only
 * from the connection that currently owns the session.
 */
export const inboxCoprocessor: InboxCoprocessor = {
  service: 'inbox',
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  // When the disk is almost full, only the insertion of messages is rejected. Clients must still be able to connect,
  // subscribe and acknowledge, because that drains the queues.
  grows: ({ type }) => type === 'insert' || type === 'restore',
  // A replay slows down when writes queue, and must not take its own position writes for live traffic.
  isBackground: ({ type }) => type === 'advance',
  alignSplitKey,
  erases: isTenantRemoval,
  mutate: withTenantRemoval(mutate, INBOX_REMOVER),
  query,
  scanOf,
  isExport: (request) => request.type === 'export',
  due: dueCommands,
  nextDueMs: nextDue,
  merge: mergeIndexes,
}

function mutate(
  commands: readonly Exclude<Command, TenantRemoval>[],
  reader: Reader,
  context: MutateContext,
): Mutation<Response, Effect> {
  const txn = new InboxTxn(reader, context)
  const responses: Response[] = []
  for (const command of commands) responses.push(apply(txn, command))
  const { writes, effects } = txn.finish()
  return { responses, writes, effects, urgent: !effects.every(mayRepeat) || commands.some(changesRoutes) }
}

/**
 * Whether the caller of a command changes the routing table next. The command must reach the disk first, or a check of
 * the data directory after a crash would find that the two disagree.
 */
function changesRoutes({ type }: Command): boolean {
  return ROUTE_COMMANDS.has(type)
}

/** Whether it is harmless to repeat an effect after a restart, because it changes only this node's memory or has a version. */
function mayRepeat({ type }: Effect): boolean {
  return (
    type === 'grown' ||
    type === 'assigned' ||
    type === 'divided' ||
    type === 'dead-letter' ||
    type === 'count' ||
    type === 'attached' ||
    type === 'freed' ||
    type === 'holders' ||
    type === 'queues' ||
    type === 'presence'
  )
}

function apply(txn: InboxTxn, command: Exclude<Command, TenantRemoval>): Response {
  switch (command.type) {
    case 'insert':
      return insert(txn, command)
    case 'trim':
      return isFeedRevoked(txn.inbox(command.key).queue.get()) ? 'edited' : trim(txn, command)
    case 'discard':
      return discard(txn, command)
    case 'received':
      return received(txn, command)
    case 'receive':
    case 'again':
      return receive(txn, command)
    case 'refuse':
      return refuse(txn, command)
    case 'release':
      return release(txn, command)
    case 'attach':
      return attach(txn, command)
    case 'detach':
      return detach(txn, command)
    case 'remove':
      return remove(txn, command)
    case 'subscribe':
      return subscribe(txn, command)
    case 'advance':
      return advance(txn, command)
    case 'confirm':
      return confirm(txn, command)
    case 'unsubscribe':
      return unsubscribe(txn, command)
    case 'fired':
      return fired(txn, txn.inbox(command.key), command.number)
    case 'presence-published':
      return presencePublished(txn, txn.inbox(command.key), command.version)
    case 'dead-letters':
      return editGroupDeadLetters(txn, command)
    case 'divide':
      return divideGroup(txn, command)
    case 'declare':
      return declare(txn, command)
    case 'undeclare':
      return undeclare(txn, command)
    case 'set-share':
      return setShare(txn, command)
    case 'due':
      return command.kind === 'handover' ? handoverDue(txn, command) : due(txn, command)
    case 'index':
      return indexSlice(txn)
    case 'prune-timers':
      return pruneTimers(txn, command.key)
    case 'enter':
      return enter(txn, command)
    case 'fence':
      return fence(txn, command)
    case 'exit':
      return exit(txn, command)
    case 'routed':
      return routed(txn, command)
    case 'sweep':
      return sweep(txn)
    case 'sweep-inbox':
      return sweepInbox(txn, command.key)
    case 'swept':
      return swept(txn, command)
    case 'expire':
      return expire(txn, command)
    case 'confirm-refusal':
      return confirmRefusal(txn, command.key, command.incarnation)
    case 'review-limits':
      return reviewLimits(txn, command)
    case 'begin-pause':
    case 'end-pause':
      return changePause(txn, command)
    case 'drop-expired':
      return expireEntries(txn, command.key)
    case 'set-limits':
      return setLimits(txn, command)
    case 'configure':
      return configure(txn, command)
    case 'retire':
      return retire(txn, command.key)
    case 'restore':
      return restore(txn, command)
    case 'finish-restore':
      return finishRestore(txn, command.key, command.incarnation)
    default:
      return applyToMember(txn, command)
  }
}

function applyToMember(txn: InboxTxn, command: Extract<Command, { member: string }>): Response {
  switch (command.type) {
    case 'join':
      return join(txn, command)
    case 'leave':
      return leave(txn, command)
    case 'member-open':
      return explainConflict(txn, command, openMember(txn, command))
    case 'member-close':
    case 'member-timeout':
      return closeMember(txn, command)
    case 'member-trim':
      return explainConflict(txn, command, trimMember(txn, command))
    case 'member-fail':
      return failEntries(txn, command)
    case 'member-bind':
      return bind(txn, command)
    case 'member-decline':
      return declineEntry(txn, command)
    default:
      return unreachable(command)
  }
}
