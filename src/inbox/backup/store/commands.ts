import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import { BYTES, type Field, listOf, NULLABLE, struct, TEXT, U8, VARINT } from '../../../base/bytes/fields.ts'
import { LIMITS } from '../../queue/store/queue-record.ts'
import { OWNS_CLIENT_ID } from '../../sessions/store/commands.ts'
import { SUBSCRIPTIONS } from '../../sessions/store/subscription-record.ts'
import { defineCommand } from '../../store/definition.ts'
import type { RecordReader } from '../../store/wire.ts'
import { exportPage, exportScan } from './export.ts'
import { finishRestore, previewRestore, restore } from './restore.ts'
import type { RestoreCommand, RestoredEntry, RestoredSession } from './types.ts'

export const BACKUP_COMMANDS = {
  restore: defineCommand(30, restore, { write: writeRestore, read: readRestore }, { grows: true, bytesOf }),
  /** Finishes restoring a session, after its subscriptions have been added to the routing table. */
  'finish-restore': defineCommand(31, finishRestore, { incarnation: VARINT }),
}

export const BACKUP_QUERIES = {
  export: { read: exportPage, scan: exportScan },
  'preview-restore': { read: previewRestore },
}

const ENTRIES = listOf(struct<RestoredEntry>({ sequence: VARINT, packetId: VARINT, member: TEXT, value: BYTES }))
const SESSION = struct<Omit<RestoredSession, 'ownsClientId'>>({
  user: TEXT,
  address: TEXT,
  protocol: U8 as Field<3 | 4 | 5>,
  expirySeconds: VARINT,
  disconnectedAtMs: NULLABLE,
  limits: LIMITS,
  receivedPacketIds: listOf(VARINT),
})
/** Estimated size of a session without its user and packet ids. */
const SESSION_BYTES = 64

function writeRestore(writer: BinaryWriter, command: RestoreCommand): void {
  const { session, subscriptions, entries } = command
  writer.text(command.backup)
  const flags = (command.replace ? 1 : 0) | (command.isFirst ? 2 : 0) | (command.isLast ? 4 : 0) | (session ? 8 : 0)
  writer.u8(flags | (session?.ownsClientId ? OWNS_CLIENT_ID : 0))
  if (session !== null) SESSION.write(writer, session)
  SUBSCRIPTIONS.write(writer, subscriptions)
  ENTRIES.write(writer, entries)
}

function readRestore(reader: RecordReader, key: Uint8Array): RestoreCommand {
  const backup = reader.text()
  const flags = reader.u8()
  const session: RestoredSession | null = (flags & 8) === 0 ? null : SESSION.read(reader)
  if (session !== null && (flags & OWNS_CLIENT_ID) !== 0) session.ownsClientId = true
  return {
    type: 'restore',
    key,
    backup,
    replace: (flags & 1) !== 0,
    isFirst: (flags & 2) !== 0,
    isLast: (flags & 4) !== 0,
    session,
    subscriptions: SUBSCRIPTIONS.read(reader),
    entries: ENTRIES.read(reader),
  }
}

function bytesOf({ session, subscriptions, entries }: RestoreCommand): number {
  let bytes = session === null ? 0 : session.user.length + session.receivedPacketIds.length * 3 + SESSION_BYTES
  for (const { filter, position } of subscriptions) bytes += filter.length + 8 + (position?.offsets.length ?? 0) * 8
  for (const { value } of entries) bytes += value.length + 8
  return bytes
}
