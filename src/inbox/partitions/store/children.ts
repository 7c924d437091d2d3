import type { Reader } from '../../../kv/range/coprocessor.ts'
import { readGroup } from '../../groups/store/group-record.ts'
import type { HasChildren } from '../../store/command.ts'
import { nameOf } from '../../store/schema.ts'
import { childrenField } from './group-division.ts'
import { partitionIn } from './partitions.ts'

/** Reads the children of a divided queue's partition, for the result of a query. */
export function readChildren(key: Uint8Array, reader: Reader): HasChildren {
  return childrenField(partitionIn(nameOf(key)), readGroup(reader, key)?.division)
}
