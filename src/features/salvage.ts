/** What a key space supplies for `flockmq salvage`, which works on a writable copy of the readable records. */

import type { MetaState } from '../kv/meta/index.ts'
import type { Reader } from '../kv/range/coprocessor.ts'
import type { ErasedCoprocessor } from '../kv/store/erased-types.ts'
import type { BackupRecord } from './backup/format/index.ts'

export interface KeySpaceSalvage {
  /** What the key space holds, as a plural noun. */
  label: string
  coprocessor: ErasedCoprocessor
  /** Whether a record of unknown origin holds user data of this key space. It may throw instead of returning false. */
  recognizes(key: Uint8Array, value: Uint8Array): boolean
  /** Has the key space reconciled, and returns the parts that its backup stage exports from. */
  open(context: SalvageContext): Promise<object>
  onExport?(record: BackupRecord): BackupRecord
}

export interface SalvageContext {
  reader: Reader
  /** Runs a query on the whole key space, as if it were one range. */
  ranges: { query<Result>(key: Uint8Array, query: unknown): Promise<Result> }
  meta: MetaState
  /**
   * Runs the key space's reconciler and applies its corrections. It reports the losses of each owner that `ownerOf` names,
   * or without that function every violation.
   */
  reconcile(ownerOf?: (key: Uint8Array) => string | null): Promise<void>
  report(kind: 'missing' | 'uncertain' | 'rebuilt', text: string): void
}
