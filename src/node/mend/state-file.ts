import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { readBoundedFile } from '../../base/io/bounded-read.ts'
import type { Family } from '../../kv/engine/engine.ts'
import type { RecordTable } from '../../kv/records/contract.ts'

export interface MendState {
  /** The tables of permissions that have no records. Damage to them then need not deny anything. */
  emptyTables: RecordTable[]
  /** The same for the sections of settings that restrict clients. */
  emptySections: string[]
  /** The spans whose counters must be checked while the store is closed. Their bounds are hexadecimal. */
  uncounted: { family: Family; start: string | undefined; end: string | undefined }[]
}

const FILE = 'mend.json'
const BYTES_MAX = 4 * 1024 * 1024

/** Returns the stored state. If the file is missing or damaged, nothing is known to be empty. */
export async function readMendState(storePath: string): Promise<MendState> {
  try {
    const bytes = await readBoundedFile(join(storePath, FILE), BYTES_MAX)
    const { state, checksum } = JSON.parse(bytes.toString()) as {
      state: MendState
      checksum: number
    }
    if (checksum === crc32(JSON.stringify(state))) return state
  } catch {}
  return { emptyTables: [], emptySections: [], uncounted: [] }
}

/** Overwrites the file in place, so that a failed write leaves no outdated state behind. */
export function writeMendState(storePath: string, state: MendState): void {
  const text = JSON.stringify({ state, checksum: crc32(JSON.stringify(state)) })
  writeFileSync(join(storePath, FILE), text, { mode: 0o600, flush: true })
}
