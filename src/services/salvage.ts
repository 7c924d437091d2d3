/** What a key space supplies for `flockmq salvage`, which works on a writable copy of the readable records. */
import type { BackupRecord } from '../admin/backup/format/index.ts'
import type { Scratch } from '../kv/engine/salvage/scratch.ts'
import type { MetaState } from '../kv/meta/index.ts'
import type { Reader } from '../kv/range/coprocessor.ts'
import type { ErasedCoprocessor } from '../kv/store/erased-types.ts'

export interface KeySpaceSalvage {
  /** What the key space holds, as a plural noun. */
  label: string
  coprocessor: ErasedCoprocessor
  /** Whether a record of unknown origin holds user data of this key space. It may throw instead of returning false. */
  recognizes(key: Uint8Array, value: Uint8Array): boolean
  /** Reports what is missing, and makes the rest exportable. Returns the parts that its backup stage exports from. */
  open(context: SalvageContext): Promise<object> | object
  onExport?(record: BackupRecord): BackupRecord
}

export interface SalvageContext {
  scratch: Scratch
  reader: Reader
  /** Runs a query on the whole key space, as if it were one range. */
  ranges: { query<Result>(key: Uint8Array, query: unknown): Promise<Result> }
  meta: MetaState
  /** Runs the key space's verifier, and reports each counter or index that disagrees with the records. */
  verify(): void
  report(kind: 'missing' | 'uncertain' | 'rebuilt', text: string): void
}
