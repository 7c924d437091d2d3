import { existsSync, rmSync } from 'node:fs'
import { open, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { errorMessage } from '../../../base/errors.ts'
import type { Gate } from '../../../cluster/feature-gates.ts'
import { LAZY_KEY_SPACES } from '../../key-spaces.ts'
import { frameRecord } from './log-format.ts'
import { Manifest, TAG } from './manifest.ts'

/**
 * Lets a release that lacks the key spaces open the database, for as long as going back to one is possible. That ends
 * when their feature gates have opened, and the MANIFEST is then left to RocksDB.
 *
 * Commands on a stopped node cannot read the gates. A node that stops with them open therefore leaves an empty file.
 */
export class FamilyDropper {
  readonly #directory: string
  readonly #markerPath: string
  #isOpen: ((gate: Gate) => boolean) | null = null

  /** @param path the store's directory */
  constructor(path: string) {
    this.#directory = join(path, 'rocksdb')
    this.#markerPath = join(path, 'keep-families')
  }

  useGates(isOpen: (gate: Gate) => boolean): void {
    this.#isOpen = isOpen
    // The node may join another cluster, whose gates are held, and then crash.
    rmSync(this.#markerPath, { force: true })
  }

  /** Drops the families `unused` if an older release may need that. The next open creates them again. */
  async afterClose(unused: readonly string[]): Promise<void> {
    if (unused.length === 0 || existsSync(this.#markerPath)) return
    if (Object.values(LAZY_KEY_SPACES).every(({ gate }) => this.#isOpen?.(gate))) {
      // Without the file, an offline command merely drops the families once more.
      return await writeFile(this.#markerPath, '', { mode: 0o600 }).catch(() => {})
    }
    try {
      await dropFamilies(this.#directory, unused)
    } catch (error) {
      process.emitWarning(`An older release will not be able to open ${this.#directory}: ${errorMessage(error)}`)
    }
  }
}

/**
 * Drops those of the column families `names` that have no files, from a database that is closed.
 *
 * RocksDB refuses to open a database that has a family which the caller does not name, as an older release would not.
 * The binding creates families only at open and cannot drop them. This function therefore appends the record that
 * RocksDB's own DropColumnFamily writes to the MANIFEST. RocksDB ignores a last record that a crash has cut short.
 */
export async function dropFamilies(directory: string, names: readonly string[]): Promise<void> {
  const manifest = new Manifest(directory)
  await manifest.refresh()
  const end = manifest.end()
  const ids = names.flatMap((name) => (manifest.filesOf(name).size === 0 ? (manifest.idOf(name) ?? []) : []))
  if (end !== null && ids.length > 0) await appendEdits(end, ids.map(dropEdit))
}

/** Appends records to the MANIFEST of a closed database, unless it continues after `end`. */
export async function appendEdits(end: { path: string; offset: number }, edits: readonly Uint8Array[]): Promise<void> {
  const file = await open(end.path, 'a')
  try {
    if ((await file.stat()).size !== end.offset) return
    let { offset } = end
    for (const edit of edits) {
      const record = frameRecord(edit, offset)
      await file.appendFile(record)
      offset += record.length
    }
    await file.datasync()
  } finally {
    await file.close()
  }
}

function dropEdit(id: number): Uint8Array {
  const writer = new BinaryWriter(16)
  for (const value of [TAG.family, id, TAG.familyDrop]) writer.varint(value)
  return writer.view()
}
