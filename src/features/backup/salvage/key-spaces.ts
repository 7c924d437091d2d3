import type { Family } from '../../../kv/engine/engine.ts'
import { metaCoprocessor } from '../../../kv/meta/index.ts'
import { readRecord } from '../../../kv/meta/schema.ts'
import { appliedKey, decodeDescriptor, descriptorKey, recordOf } from '../../../kv/range/schema.ts'
import { decodeRecord, decodeRecordKey, kindOfKey } from '../../../kv/records/schema.ts'
import { decodeLogEntry, decodeState, indexOf, rangeOfKey, stateKey } from '../../../kv/store/replica/raft-schema.ts'
import type { StoredKeySpace } from '../../descriptor.ts'
import { FEATURES } from '../../index.ts'
import type { KeySpaceSalvage } from '../../salvage.ts'

export const META_RANGE = { coprocessor: metaCoprocessor, label: 'settings, users and other metadata' }

/** The key spaces whose data a backup holds. */
export const SALVAGED: readonly (StoredKeySpace & KeySpaceSalvage)[] = FEATURES.flatMap(({ keySpace }) =>
  keySpace?.salvage === undefined ? [] : { ...keySpace, ...keySpace.salvage },
)

const RECOGNIZERS: readonly { name: Family; recognizes: KeySpaceSalvage['recognizes'] }[] = [
  { name: 'raft', recognizes: isOfLog },
  { name: 'meta', recognizes: isOfRange },
  { name: 'cluster', recognizes: isOfCluster },
  ...SALVAGED,
]

/** Returns the only family whose layout a record fits, or null. */
export function familyOf(key: Uint8Array, value: Uint8Array): Family | null {
  const fitting = RECOGNIZERS.filter(({ recognizes }) => {
    try {
      return recognizes(key, value)
    } catch {
      return false
    }
  })
  return fitting.length === 1 ? fitting[0]!.name : null
}

function isOfLog(key: Uint8Array, value: Uint8Array): boolean {
  const index = indexOf(key)
  if (index !== null) return decodeLogEntry(index, value).term > 0
  return Buffer.compare(key, stateKey(rangeOfKey(key))) === 0 && decodeState(value).hardState.commit > 0
}

function isOfRange(key: Uint8Array, value: Uint8Array): boolean {
  const name = Buffer.from(key.subarray(0, key.indexOf(0))).toString()
  const { range } = recordOf(key, name)
  if (Buffer.compare(key, descriptorKey(name, range)) === 0) return decodeDescriptor(value).id === range
  return range.startsWith(`${name}-`) && Buffer.compare(key, appliedKey(name, range)) === 0
}

function isOfCluster(key: Uint8Array, value: Uint8Array): boolean {
  if (kindOfKey(key) === 'record') return decodeRecord(decodeRecordKey(key), value).version > 0
  return readRecord(key, value).type === 'setting'
}
