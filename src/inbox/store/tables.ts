/** Collects the subjects' commands and queries, and derives their types. Only a new subject changes this file. */

import type { Message } from '../../domain/message.ts'
import { BACKLOG_COMMANDS } from '../backlog/store/commands.ts'
import { BACKLOG_QUERIES } from '../backlog/store/queries.ts'
import { BACKUP_COMMANDS, BACKUP_QUERIES } from '../backup/store/commands.ts'
import { CONNECTOR_COMMANDS } from '../connectors/store/connector.ts'
import { DEAD_LETTER_COMMANDS } from '../dead-letters/store/commands.ts'
import { FENCING_COMMANDS } from '../fencing/store/commands.ts'
import { GROUP_COMMANDS } from '../groups/store/commands.ts'
import { INSERT_COMMANDS } from '../inserts/store/commands.ts'
import { INSERT_QUERIES } from '../inserts/store/queries.ts'
import { PARTITION_COMMANDS } from '../partitions/store/commands.ts'
import { PRESENCE_COMMANDS } from '../presence/store/presence.ts'
import { QUEUE_COMMANDS } from '../queue/store/commands.ts'
import { QUEUE_QUERIES } from '../queue/store/queries.ts'
import { SESSION_COMMANDS } from '../sessions/store/commands.ts'
import { SESSION_QUERIES } from '../sessions/store/queries.ts'
import { TENANT_COMMANDS, TENANT_QUERIES } from '../tenants/store/tenant-removal.ts'
import { TIMER_COMMANDS } from '../timers/store/commands.ts'
import { WILL_QUERIES } from '../wills/store/queries.ts'
import { WILL_COMMANDS } from '../wills/store/will.ts'
import type { Keyed } from './command.ts'
import type { CommandDefinition, QueryDefinition } from './definition.ts'

const COMMANDS = {
  ...QUEUE_COMMANDS,
  ...INSERT_COMMANDS,
  ...SESSION_COMMANDS,
  ...WILL_COMMANDS,
  ...PRESENCE_COMMANDS,
  ...GROUP_COMMANDS,
  ...PARTITION_COMMANDS,
  ...DEAD_LETTER_COMMANDS,
  ...CONNECTOR_COMMANDS,
  ...FENCING_COMMANDS,
  ...TIMER_COMMANDS,
  ...BACKLOG_COMMANDS,
  ...BACKUP_COMMANDS,
  ...TENANT_COMMANDS,
}
const QUERIES = {
  ...QUEUE_QUERIES,
  ...INSERT_QUERIES,
  ...SESSION_QUERIES,
  ...WILL_QUERIES,
  ...BACKLOG_QUERIES,
  ...BACKUP_QUERIES,
  ...TENANT_QUERIES,
}

type Commands = typeof COMMANDS
type Queries = typeof QUERIES

/** Every command is safe to retry: it is idempotent by nature, or has a sequence number. */
export type Command = {
  [Type in keyof Commands]: { type: Type } & Keyed & Parameters<Commands[Type]['apply']>[1]
}[keyof Commands]
export type Response<Type extends keyof Commands = keyof Commands> = ReturnType<Commands[Type]['apply']>
export type Query = { [Type in keyof Queries]: { type: Type } & Parameters<Queries[Type]['read']>[0] }[keyof Queries]
export type InboxQueryResult<Type extends keyof Queries = keyof Queries> = ReturnType<Queries[Type]['read']>

export const COMMAND_TABLE = new Map(Object.entries(COMMANDS) as [string, CommandDefinition<Command, Response>][])
export const QUERY_TABLE = new Map<string, QueryDefinition<Query, InboxQueryResult>>(Object.entries(QUERIES) as never)

const INSERT = COMMAND_TABLE.get('insert')!

/** Hot path: an insert needs no lookup. */
export function definitionOf({ type }: Command): CommandDefinition<Command, Response> {
  return type === 'insert' ? INSERT : COMMAND_TABLE.get(type)!
}

/** Estimated size in bytes of a command in the Raft log, without its key and message. */
const OVERHEAD_BYTES = 64

/**
 * Returns a function that estimates a command's size in the Raft log, for queue and batch limits. If consecutive
 * commands carry the same MQTT message, its bytes count only once. Otherwise one publish to ten thousand session queues
 * could be rejected as too large.
 */
export function commandBytesOf(): (command: Command) => number {
  let last: Message | null = null
  return (command) => {
    const { bytesOf, messageOf } = definitionOf(command)
    const bytes = OVERHEAD_BYTES + command.key.length + bytesOf(command)
    const message = messageOf(command)
    if (message === null || message === last) return bytes
    last = message
    return bytes + message.payload.length + message.properties.length + message.topic.length
  }
}
