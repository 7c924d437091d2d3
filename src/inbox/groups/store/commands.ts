import { BOOLEAN, NULLABLE, TEXT, VARINT } from '../../../base/bytes/fields.ts'
import { LIMITS, REVOKED } from '../../queue/store/queue-record.ts'
import { defineCommand } from '../../store/definition.ts'
import {
  JOIN_LAYOUT,
  MEMBER_DECLINE_LAYOUT,
  MEMBER_OPEN_LAYOUT,
  MEMBER_TRIM_LAYOUT,
} from '../../store/released-encodings.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { bind, closeMember, declineEntry, join, leave, openMember, trimMember } from './group.ts'
import { declare, undeclare } from './group-declaration.ts'
import { DECLARATION } from './group-record.ts'
import { MEMBER, type Member } from './types.ts'

const DEFINITION = { declared: DECLARATION, limits: LIMITS, orderBy: NULLABLE }

export const GROUP_COMMANDS = {
  /** Responds `quota` if the group has reached its member limit. */
  join: defineCommand(12, join, JOIN_LAYOUT, { changesRoutes: true }),
  /** `incarnation` says which of the client's successive sessions leaves, and null matches any. */
  leave: defineCommand(13, leave, { member: TEXT, incarnation: NULLABLE }, { changesRoutes: true }),
  declare: defineCommand(44, declare, DEFINITION, { changesRoutes: true }),
  undeclare: defineCommand(45, undeclare, { version: VARINT, limits: LIMITS }, { changesRoutes: true }),

  'member-open': defineCommand(14, explained(openMember), MEMBER_OPEN_LAYOUT),
  'member-close': defineCommand(15, closeMember, MEMBER),
  /** Closes a member that has been silent for its group's timeout, so it holds no key (since 0.5.0). */
  'member-timeout': defineCommand(43, closeMember, MEMBER),
  'member-trim': defineCommand(16, explained(trimMember), MEMBER_TRIM_LAYOUT),
  'member-bind': defineCommand(17, bind, { ...MEMBER, sequence: VARINT, packetId: VARINT, released: BOOLEAN }),
  /** The member may not receive this entry, which goes to another one (since 0.4.0). */
  'member-decline': defineCommand(39, declineEntry, MEMBER_DECLINE_LAYOUT),
}

/** Makes a handler respond `edited` if an operator has deleted entries that the member's feed may hold. */
function explained<Body extends Member, Result>(apply: (txn: InboxTxn, command: Body) => Result) {
  return (txn: InboxTxn, command: Body): Result | 'edited' => explainConflict(txn, command, apply(txn, command))
}

/** Replaces a member's `conflict` if an operator's deletion caused it, so that its client gets no takeover reason. */
function explainConflict<Result>(txn: InboxTxn, { key, member }: Member, response: Result): Result | 'edited' {
  if (response !== 'conflict') return response
  const members = txn.inbox(key).group.get()?.members ?? []
  return members.some(({ inbox, credit }) => inbox === member && credit === REVOKED) ? 'edited' : response
}
