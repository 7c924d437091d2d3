import {
  BOOLEAN,
  COPIED_BYTES,
  converted,
  listOf,
  NONZERO,
  NULLABLE,
  oneOf,
  optional,
  STRICT_TEXT,
  struct,
  VARINT,
} from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import { RECORD_TABLES, type RecordAppend, type RecordWrite } from './contract.ts'

const TABLE = oneOf(
  RECORD_TABLES,
  (code) => new BrokerError('STORAGE_FAILED', `Cannot read a log entry of the cluster metadata: unknown table ${code}`),
)
const WRITE = struct<RecordWrite>({
  table: TABLE,
  tenant: STRICT_TEXT,
  name: STRICT_TEXT,
  value: optional(NONZERO, COPIED_BYTES, null),
  expected: converted(
    NULLABLE,
    (expected) => expected ?? null,
    (stored) => stored ?? undefined,
  ),
})
const APPEND = struct<RecordAppend>({ table: TABLE, tenant: STRICT_TEXT, value: COPIED_BYTES })

/** The fields of the commands that write or append records, in the Raft log of the cluster metadata. */
export const RECORD_COMMAND_FIELDS = {
  'write-records': { skipConflicts: BOOLEAN, writes: listOf(WRITE) },
  'append-records': { keep: VARINT, entries: listOf(APPEND) },
}
