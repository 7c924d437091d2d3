/** What a subject provides for each of its commands and queries. `tables.ts` collects the definitions. */

import type { BinaryWriter } from '../../base/bytes/binary.ts'
import { type Fields, struct } from '../../base/bytes/fields.ts'
import type { Message } from '../../domain/message.ts'
import type { Scan } from '../../kv/engine/engine.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import type { Keyed } from './command.ts'
import type { InboxTxn } from './transaction.ts'
import { damaged, type RecordReader } from './wire.ts'

/** Encodes what follows a command's type code and key. MQTT messages are stored once per batch: see `codec.ts`. */
export interface Layout<Body> {
  write(writer: BinaryWriter, command: Body, messageIndex: number): void
  read(reader: RecordReader, key: Uint8Array, messages: readonly Message[], type: string): Body
}

interface Traits<Body> {
  /**
   * The caller changes the routing table next. The command must reach the disk first, or a check of the data directory
   * after a crash would find that the two disagree.
   */
  changesRoutes: boolean
  /** The command adds messages, so an almost full disk rejects it. Clients need the others to drain their queues. */
  grows: boolean
  /** The command does not count as live traffic. */
  isBackground: boolean
  messageOf(command: Body): Message | null
  /** Estimates the size of a command that may be large even without a message. */
  bytesOf(command: Body): number
}

export interface CommandDefinition<Body, Result> extends Layout<Body>, Traits<Body> {
  /** The stored type code. It is below 127, and is never changed or reused. */
  code: number
  apply(txn: InboxTxn, command: Body): Result
}

const USUAL = { changesRoutes: false, grows: false, isBackground: false, messageOf: () => null, bytesOf: () => 0 }

/** Defines a command. Its type and that of its response are taken from `apply`. */
export function defineCommand<Body extends Keyed, Result>(
  code: number,
  apply: (txn: InboxTxn, command: Body) => Result,
  stored: NoInfer<Fields<Omit<Body, 'type' | keyof Keyed>> | Layout<Body>>,
  traits?: NoInfer<Partial<Traits<Body>>>,
): CommandDefinition<Body, Result> {
  const { write, read } = 'read' in stored ? (stored as Layout<Body>) : layoutOf(stored as Fields<Body>)
  return { code, apply, write, read, ...USUAL, ...traits }
}

function layoutOf<Body>(fields: Fields<Body>): Layout<Body> {
  const { write, read } = struct(fields)
  return { write, read: (reader, key, _, type) => read(reader, { type, key } as Body) }
}

/** Queries and their results are sent with their field names. A result is limited in size, and says where to continue. */
export interface QueryDefinition<Body, Result> {
  read(request: Body, reader: Reader, context: QueryContext): Result
  /** Returns the keys that a long query scans, so that they can be read from disk ahead of time. */
  scan?(request: Body): Scan | null
}

export function readMessageAt(reader: RecordReader, messages: readonly Message[]): Message {
  const message = messages[reader.varint()]
  if (message === undefined) throw damaged('a command refers to a message that is not in its log entry')
  return message
}
