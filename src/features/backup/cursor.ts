/** The position of a backup in progress. It names only keys, so any node of the cluster can continue from it. */

import { BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
import { struct, TEXT, trailing, VARINT } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import type { ExportPosition } from '../../inbox/index.ts'
import type { BackupFormat } from './stage.ts'

export interface BackupCursor {
  /** The id of the cluster that is being backed up. */
  cluster: string
  /** The name of a stage that has an export. */
  stage: string
  /**
   * Where the backup continues within the kind of data (`stage`) that it is reading, or null at the start. For message
   * queues, `inside` also gives the position within a queue.
   */
  position: ExportPosition | null
}

const VERSION = 1
/** Replaces the version if the position has `continuesGroup` (since 0.4.0). */
const CONTINUES_GROUP = 2
export const CURSOR_FORMAT = binaryFormat('the backup cursor', 'INVALID_ARGUMENT')

const INSIDE = struct({
  incarnation: VARINT,
  tail: VARINT,
  sentUpTo: VARINT,
  sequence: VARINT,
  filter: trailing(TEXT, null),
})

export function encodeCursor({ stages }: BackupFormat, { cluster, stage, position }: BackupCursor): string {
  const writer = new BinaryWriter()
  writer.u8(position?.continuesGroup ? CONTINUES_GROUP : VERSION)
  writer.text(cluster)
  writer.u8(stages.find(({ name }) => name === stage)!.export!.code)
  if (position !== null) writer.bytes(position.from)
  if (position?.inside) INSIDE.write(writer, position.inside)
  return writer.finish().toString('base64url')
}

/** Throws INVALID_ARGUMENT if the text is not a cursor. */
export function decodeCursor({ stages }: BackupFormat, text: string): BackupCursor {
  const reader = new BinaryReader(Buffer.from(text, 'base64url'), CURSOR_FORMAT)
  const version = reader.u8()
  if (version !== VERSION && version !== CONTINUES_GROUP) throw invalid()
  const cluster = reader.text()
  const code = reader.u8()
  const stage = stages.find((each) => each.export?.code === code)?.name
  if (stage === undefined) throw invalid()
  if (reader.done) return { cluster, stage, position: null }
  const start = { from: reader.bytes(), ...(version === CONTINUES_GROUP && { continuesGroup: true as const }) }
  const inside = reader.done ? null : INSIDE.read(reader)
  reader.end()
  return { cluster, stage, position: { ...start, inside } }
}

function invalid(): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', 'Invalid backup cursor: pass the cursor of the previous page unchanged')
}
