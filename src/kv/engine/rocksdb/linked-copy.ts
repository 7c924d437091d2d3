import { constants, copyFile, link, mkdir, open, readdir, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { keyAfter } from '../bytes.ts'
import type { Span } from '../engine.ts'
import { fileName, numbersOf } from './file-marker.ts'
import { frameRecord } from './log-format.ts'
import { Manifest, TAG } from './manifest.ts'
import { COLUMN_NAMES, type ColumnName } from './tuning.ts'

export interface DroppedTable extends Span {
  family: ColumnName
}

/**
 * Builds a database in `to` from the one in `from`, without some of its tables. Older versions of their records
 * reappear in it. The other tables are hard links. If `from` is open and replaces a file meanwhile, this rejects.
 */
export async function linkWithout(from: string, to: string, tables: readonly number[]): Promise<DroppedTable[]> {
  await rm(to, { recursive: true, force: true })
  await mkdir(to, { recursive: true, mode: 0o700 })
  const copy = (name: string) => copyFile(join(from, name), join(to, name), constants.COPYFILE_FICLONE)
  // The logs are listed before the MANIFEST is copied, so that none that it needs can vanish unnoticed.
  const logs = numbersOf(await readdir(from), 'log')
  await copy('CURRENT')
  await copy((await readFile(join(to, 'CURRENT'), 'utf8')).trim())
  const manifest = new Manifest(to)
  await manifest.refresh()
  const end = manifest.end()
  // Without a damaged last record, the copy would lack the table that it adds.
  if (end === null || manifest.rest !== 'none') throw new Error('the MANIFEST is damaged')
  const dropped: DroppedTable[] = []
  const edits: Uint8Array[] = []
  for (const family of COLUMN_NAMES) {
    for (const [number, { level, firstKey, lastKey }] of manifest.filesOf(family)) {
      const name = fileName(number, 'sst')
      if (!tables.includes(number)) {
        await link(join(from, name), join(to, name)).catch(() => copy(name))
        continue
      }
      const edit = new BinaryWriter(32)
      for (const value of [TAG.deletedFile, level, number, TAG.family, manifest.idOf(family) ?? 0]) edit.varint(value)
      edits.push(edit.view())
      dropped.push({ family, start: firstKey, end: keyAfter(lastKey) })
    }
  }
  for (const number of logs) if (number >= manifest.firstLog) await copy(fileName(number, 'log'))
  await appendEdits(end, edits)
  return dropped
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
