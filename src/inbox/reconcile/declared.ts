/** A declared group's settings are stored twice: in the catalog, and in its queue. Either is rebuilt from the other. */

import { restoreRoute } from '../../dist/index.ts'
import { orderKeyOf } from '../../domain/group-order.ts'
import type { GroupSettings } from '../../domain/group-settings.ts'
import { limitOrNull } from '../../domain/queue-limits.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { BoundedReader } from '../../kv/range/boundary.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { under } from '../../kv/range/reconcile.ts'
import type { GroupKey } from '../contract.ts'
import { declareCommand, rootOf } from '../groups/declared-queues.ts'
import { declare } from '../groups/store/group-declaration.ts'
import { readGroup } from '../groups/store/group-record.ts'
import { declaredOrderOf, wholeLimitsOf } from '../partitions/store/group-division.ts'
import { PARTITIONS_MAX, partitionStart } from '../partitions/store/partitions.ts'
import { QUEUE_RECORD } from '../queue/store/queue-record.ts'
import { readRecord } from '../store/records.ts'
import { InboxTxn } from '../store/transaction.ts'
import { groupRoute, storedIncarnation } from './routes.ts'

/** Declares the damaged partitions of a group again, and restores its route. The inboxes must have been reconciled. */
export function restoreDeclaration(mend: Mend, group: GroupKey, settings: GroupSettings, version: number): void {
  const reader = mend.reader('inbox')
  const root = rootOf(group)
  for (let partition = 0; partition < PARTITIONS_MAX; partition++) {
    const key = partitionStart(root, partition)
    const boundary = mend.rangesOf('inbox').find((range) => within(key, range))
    if (boundary === undefined || !mend.affects('inbox', under(key))) continue
    if (partition > 0 && readRecord(reader, key, QUEUE_RECORD) === null) continue
    const txn = new InboxTxn(new BoundedReader(reader, boundary), { nowMs: mend.nowMs, index: 0, boundary })
    declare(txn, declareCommand(key, settings, version))
    for (const write of txn.finish().writes) mend.write('inbox', write)
  }
  const incarnation = storedIncarnation(reader, root)
  if (incarnation !== null) restoreRoute(mend, groupRoute(group, incarnation))
}

/** Returns what a group's queue has stored of its definition, or null if it is not declared. */
export function storedDeclaration(reader: Reader, key: GroupKey): (GroupSettings & { version: number }) | null {
  const [group, queue] = [readGroup(reader, rootOf(key)), readRecord(reader, rootOf(key), QUEUE_RECORD)]
  if (group?.declared === undefined || queue === null) return null
  const { messagesMax, bytesMax, dropPolicy } = wholeLimitsOf(queue, group)
  const orderKey = orderKeyOf(declaredOrderOf(group) ?? undefined)
  return {
    messagesMax: limitOrNull(messagesMax) ?? 0,
    bytesMax: limitOrNull(bytesMax) ?? 0,
    dropPolicy,
    orderKey,
    requireAcks: group.extension?.requireAcks === true,
    deadLetterPause: !group.extension?.skipsPause,
    ...group.declared,
  }
}
