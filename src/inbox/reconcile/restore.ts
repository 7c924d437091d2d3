import { FIRST_KEY } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { BoundedReader } from '../../kv/range/boundary.ts'
import { decodeCommands, encodeCommands } from '../store/codec.ts'
import { isEntryKey, rangeMetadataEnd, startOf } from '../store/schema.ts'
import type { Command } from '../store/tables.ts'
import { InboxTxn } from '../store/transaction.ts'
import { readHead, writeHead } from '../timers/store/timer-head.ts'
import { indexSlice } from '../timers/store/timers.ts'
import { restoreRoutes, restoreSubscriptions } from './routes.ts'

/** Rebuilds lost subscriptions, timer indexes and routes. */
export function restoreInboxes(mend: Mend): void {
  const isMessage = (key: Uint8Array | undefined) => key !== undefined && isEntryKey(key, startOf(key) ?? key)
  if (!mend.lost('inbox').every(({ key }) => isMessage(key))) restoreSubscriptions(mend)
  for (const range of mend.rangesOf('inbox')) {
    if (mend.affects('inbox', { start: range.start, end: rangeMetadataEnd(range.start) })) reindex(mend, range)
  }
  if (mend.lost('dist').length > 0) restoreRoutes(mend)
}

/** Rebuilds a range's timers and node records, as after a split. */
function reindex(mend: Mend, boundary: Bounds): void {
  const txn = new InboxTxn(new BoundedReader(mend.reader('inbox'), boundary), { nowMs: mend.nowMs, index: 0, boundary })
  writeHead(txn, { ...readHead(txn), covered: FIRST_KEY, sweeping: true })
  while (readHead(txn).covered !== null) indexSlice(txn)
  for (const write of txn.finish().writes) {
    if (write.type === 'put') mend.set('inbox', write.key, write.value)
  }
}

/**
 * Removes the acknowledgements from a batch that follows a lost log entry. The inserts after that entry get other
 * sequence numbers than before, so an acknowledgement could delete a message that was never delivered.
 */
export function withoutAcknowledgements(batch: Uint8Array): Uint8Array {
  const harmless = (command: Command): Command => {
    if (command.type === 'trim') return { ...command, ranges: [], messages: 0, bytes: 0, floor: 0 }
    if (command.type === 'member-trim') return { ...command, sequences: [] }
    return command.type === 'received' || command.type === 'member-bind' ? { ...command, sequence: 0 } : command
  }
  return encodeCommands(decodeCommands(batch).map(harmless))
}
