import { crc32 } from 'node:zlib'
import type { Bounds } from '../../engine/engine.ts'
import type { KeySpaceName } from '../../range/coprocessor.ts'
import { afterPrefix, uninitializedKey } from '../../range/schema.ts'
import {
  type FamilyWrite,
  recordsPrefix,
  SNAPSHOT_LIMITS,
  type SnapshotOffer,
  SnapshotReceiver,
} from '../../snapshot/index.ts'
import { encodeState, stateKey, tombstoneKey } from '../replica/raft-schema.ts'
import type { RangeLog } from '../replica/range-log.ts'
import { uninitializedRecord } from '../replica/uninitialized-replica.ts'

/**
 * Prepares this replica to receive a Raft snapshot. Installing it deletes the old data within `boundaries`, and
 * restarts the log at the snapshot's index.
 */
export function receiverOf(
  offer: SnapshotOffer,
  log: RangeLog,
  boundaries: readonly Bounds[],
  nowMs: number,
): SnapshotReceiver {
  const { descriptor, snapshot, to } = offer
  const hardState = { ...log.hardState, commit: 0 }
  const first = log.restart(0, 0, hardState)
  const state = { hardState: { ...hardState, commit: snapshot.index }, compacted: snapshot }
  return new SnapshotReceiver({
    offer,
    limits: SNAPSHOT_LIMITS,
    checksum: crc32,
    nowMs,
    boundaries,
    firstWrites: [
      ...first.map((write): FamilyWrite => ({ family: 'raft', write })),
      uninitializedRecord(descriptor, to, snapshot),
    ],
    lastWrites: [
      { family: 'raft', write: { type: 'put', key: stateKey(descriptor.id), value: encodeState(state) } },
      { family: 'meta', write: { type: 'delete', key: uninitializedKey(descriptor.service, descriptor.id) } },
    ],
  })
}

/**
 * Returns the writes that delete a replica's metadata and Raft log. `gone` is the encoded tombstone to store as a
 * record of the removal, or null to store none.
 */
export function destroyReplicaWrites(
  keySpace: KeySpaceName,
  range: string,
  log: RangeLog,
  gone: Uint8Array | null,
): FamilyWrite[] {
  const records = recordsPrefix(keySpace, range)
  const writes: FamilyWrite[] = [
    { family: 'meta', write: { type: 'deleteRange', start: records, end: afterPrefix(records)! } },
    ...log.remove().map((write): FamilyWrite => ({ family: 'raft', write })),
  ]
  if (gone !== null) writes.push({ family: 'raft', write: { type: 'put', key: tombstoneKey(range), value: gone } })
  return writes
}
