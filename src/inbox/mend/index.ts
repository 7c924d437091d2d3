import { FIRST_KEY } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import { BoundedReader } from '../../kv/range/boundary.ts'
import { decodeCommands, encodeCommands } from '../store/codec.ts'
import type { Command } from '../store/command.ts'
import { encodeQueueState } from '../store/records.ts'
import {
  isEntryKey,
  isGroupStart,
  KIND_GROUP,
  KIND_INDEX,
  KIND_QUEUE_STATE,
  KIND_RESTORE,
  keyOf,
  nameOf,
  rangeMetadataEnd,
  startOf,
  withKind,
} from '../store/schema.ts'
import { readHead, writeHead } from '../store/timer-head.ts'
import { indexSlice } from '../store/timers.ts'
import { InboxTxn } from '../store/transaction.ts'
import { mendGroup } from './group.ts'
import { countQueue, storedIncarnation } from './queue.ts'
import { restoreRoutes, restoreSubscriptions, routedIncarnation } from './routes.ts'
import { mendSession } from './session.ts'

/** Makes the inboxes around lost records consistent, and rebuilds lost timers and routes. */
export function mendInboxes(mend: Mend): void {
  const isMessage = (key: Uint8Array | undefined) => key !== undefined && isEntryKey(key, startOf(key) ?? key)
  if (!mend.lost('inbox').every(({ key }) => isMessage(key))) restoreSubscriptions(mend)
  for (const name of mend.owners('inbox', (key) => nameOf(startOf(key) ?? FIRST_KEY) || null)) {
    if (mend.affects('inbox', under(keyOf(name)))) mendInbox(mend, keyOf(name))
  }
  for (const range of mend.rangesOf('inbox')) {
    if (mend.affects('inbox', { start: range.start, end: rangeMetadataEnd(range.start) })) reindex(mend, range)
  }
  if (mend.lost('dist').length > 0) restoreRoutes(mend)
}

function mendInbox(mend: Mend, start: Buffer): void {
  // Ranges whose descriptors were lost together have become one, which keeps only its first index.
  if (!mend.rangesOf('inbox').some((range) => range.start && start.equals(range.start))) {
    mend.clear('inbox', under(withKind(start, KIND_INDEX)))
  }
  const incarnation = storedIncarnation(mend, start) ?? routedIncarnation(mend, start)
  const queue = incarnation === null ? null : countQueue(mend, start, incarnation)
  if (!isGroupStart(start)) mendSession(mend, start, queue)
  else if (queue !== null) mendGroup(mend, start, queue)
  if (queue !== null) mend.set('inbox', withKind(start, KIND_QUEUE_STATE), encodeQueueState(queue))
  else for (const kind of [KIND_GROUP, KIND_RESTORE]) mend.set('inbox', withKind(start, kind), null)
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
