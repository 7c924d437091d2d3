/**
 * Format of a batch of session store commands in the Raft log. It holds a count and a list of MQTT messages, then a
 * count and a list of commands:
 *
 *     version u8 | messages varint | message... | commands varint | command...
 *
 * A command is its type code, its key, and the fields that its definition lists.
 *
 * Commands refer to messages by index, so a payload for ten thousand session queues is stored once. Those commands are
 * consecutive and share one message object, so no bytes are compared. Hot path: the commands `insert` and `trim`
 * (benchmark: `insert`).
 */

import { assert } from '../../base/assert.ts'
import { BinaryWriter } from '../../base/bytes/binary.ts'
import { type Message, STORED_MESSAGE } from '../../domain/message.ts'
import type { Layout } from './definition.ts'
import { readExtension, writeExtension } from './extensions.ts'
import { InsertCodes } from './released-encodings.ts'
import { COMMAND_TABLE, type Command, definitionOf } from './tables.ts'
import { createRecordReader, damaged, type RecordReader } from './wire.ts'

const VERSION = 1

/** This code and a `CommandExtension` precede the type code of a command that has one (since 0.6.0). */
const EXTENSION = 127
/** This code precedes the type code of an insert with `mayPack`, and follows its extension. */
const MAY_PACK = 126

const BY_CODE: { type: string; read: Layout<Command>['read'] }[] = []
for (const [type, { code, read }] of COMMAND_TABLE) {
  assert(code < MAY_PACK && BY_CODE[code] === undefined, `The command ${type} must have a type code of its own`)
  BY_CODE[code] = { type, read }
}

export function encodeCommands(commands: readonly Command[]): Uint8Array {
  const messages: Message[] = []
  let bytes = 64
  for (const command of commands) {
    bytes += 16 + command.key.length
    const message = definitionOf(command).messageOf(command)
    if (message === null || message === messages.at(-1)) continue
    messages.push(message)
    bytes += message.payload.length + message.properties.length + message.topic.length + message.publisher.length + 32
  }
  const writer = new BinaryWriter(bytes)
  writer.u8(VERSION)
  writer.varint(messages.length)
  for (const message of messages) writer.nested(STORED_MESSAGE, message)
  writer.varint(commands.length)
  let messageIndex = 0
  const insertCodes = new InsertCodes()
  for (const command of commands) {
    const definition = definitionOf(command)
    const message = definition.messageOf(command)
    if (message !== null && message !== messages[messageIndex]) messageIndex++
    if (command.extension !== undefined) {
      writer.u8(EXTENSION)
      writeExtension(writer, 'CommandExtension', command.extension)
    }
    if (command.type === 'insert' && command.mayPack) writer.u8(MAY_PACK)
    if (command.type === 'insert' && command.countsDrops) insertCodes.write(writer, command)
    else writer.u8(definition.code)
    writer.bytes(command.key)
    definition.write(writer, command, messageIndex)
  }
  return writer.view()
}

export function decodeCommands(entry: Uint8Array): Command[] {
  const reader = createRecordReader(entry)
  const version = reader.u8()
  if (version !== VERSION) throw damaged(`a command batch has the unsupported format version ${version}`)
  const messages: Message[] = []
  for (let left = reader.varint(); left > 0; left--) messages.push(reader.nested(STORED_MESSAGE))
  const commands: Command[] = []
  const insertCodes = new InsertCodes()
  for (let left = reader.varint(); left > 0; left--) {
    const first = reader.u8()
    const extension = first === EXTENSION ? readExtension(reader, 'CommandExtension') : undefined
    const second = extension === undefined ? first : reader.u8()
    const code = second === MAY_PACK ? reader.u8() : second
    const command: Command = InsertCodes.includes(code)
      ? insertCodes.read(reader, code, messages)
      : readCommand(reader, code, messages)
    if (extension !== undefined) command.extension = extension
    if (second === MAY_PACK) {
      if (command.type !== 'insert') throw damaged('a command in the log entry has the flag of an insert')
      command.mayPack = true
    }
    commands.push(command)
  }
  reader.end()
  return commands
}

function readCommand(reader: RecordReader, code: number, messages: readonly Message[]): Command {
  const known = BY_CODE[code]
  if (known === undefined) throw damaged('a command in the log entry has an unknown type code')
  return known.read(reader, reader.bytes(), messages, known.type)
}
