/** Which existing files a backup may replace or delete, and where a piped backup is kept. */
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { fileNameOf, prepareDirectory, prune } from '../../../../src/features/backup/cli/directory.ts'
import { openSpool } from '../../../../src/features/backup/cli/spool.ts'
import { requireReplaceable } from '../../../../src/features/backup/cli/stored.ts'
import { type BackupHeader, writeBackup, writeBackupFile } from '../../../../src/features/backup/format/index.ts'
import { FORMAT } from './sample.ts'

const OURS = '11111111-aaaa'
const LOST = '22222222-bbbb'
const DAY_MS = 86_400_000
const { signal } = new AbortController()
let directory: string

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'flockmq-retention-'))
})
afterEach(() => rmSync(directory, { recursive: true }))

async function backup(day: number, more: Partial<BackupHeader> = {}, name?: string) {
  const header = { id: 'b', createdAtMs: day * DAY_MS, source: 'flockmq', tenant: null, cluster: OURS, ...more }
  const file = join(directory, name ?? fileNameOf(header, true))
  await writeBackupFile(file, writeBackup(FORMAT, header, []))
  return { file, header }
}

describe('retention', () => {
  test('keeps the newest intact backups, and does not count a damaged one', async () => {
    const days = await Promise.all([1, 2, 3, 4, 5, 6].map((day) => backup(day)))
    const files = days.map(({ file }) => file)
    truncateSync(files[4]!, statSync(files[4]!).size - 1)
    expect(await prune(directory, days[5]!, 3, signal)).toEqual({
      deleted: [files[1], files[0]],
      damaged: [{ file: files[4], problem: expect.stringContaining('truncated') }],
      otherClusters: [],
    })
    expect(readdirSync(directory).sort()).toEqual(files.slice(2).map((file) => basename(file)))
    expect(basename(files[5]!)).toBe('flockmq-19700107T000000Z-11111111.backup')
  })

  test('deletes nothing of another cluster, scope or name', async () => {
    const lost = [await backup(2, { cluster: LOST }), await backup(1, { cluster: '11111111-same-prefix' })]
    await backup(3, { tenant: 'acme' })
    const { header } = await backup(4, {}, 'before-upgrade.backup')
    await backup(4, {}, fileNameOf(header, false))
    await backup(5, { cluster: undefined }, 'flockmq-19700106T000000Z-11111111.backup')
    writeFileSync(join(directory, 'flockmq-19700107T000000Z-11111111.backup'), 'not a backup')
    mkdirSync(join(directory, 'flockmq-19700108T000000Z-11111111.backup'))
    const latest = await backup(9)
    const before = readdirSync(directory)
    expect(await prune(directory, latest, 1, signal)).toMatchObject({
      deleted: [],
      otherClusters: lost.map(({ file }) => file),
    })
    expect(readdirSync(directory)).toEqual(before)
  })

  test('keeps the new backup although the clock went backwards', async () => {
    const [future, latest] = [await backup(9), await backup(1)]
    expect((await prune(directory, latest, 1, signal)).deleted).toEqual([future.file])
  })

  test('removes only its own abandoned temporary files', async () => {
    const [old, recent] = [await backup(1), await backup(2)].map(({ file }) => {
      renameSync(file, `${file}.0123abcd.partial`)
      return `${file}.0123abcd.partial`
    })
    const foreign = join(directory, 'other.backup.0123abcd.partial')
    writeFileSync(foreign, '')
    for (const file of [old!, foreign]) utimesSync(file, 0, 0)
    await prepareDirectory(directory)
    expect(readdirSync(directory).sort()).toEqual([basename(recent!), basename(foreign)])
    await expect(prepareDirectory(foreign)).rejects.toThrow('--keep needs a directory')
  })
})

describe('replacing a file', () => {
  const origin = { id: OURS, foundedMs: 5 * DAY_MS }

  test.each([
    ['of this cluster', 1, {}, null],
    ['of another cluster', 9, { cluster: LOST }, `is a backup of another cluster (${LOST})`],
    ['without an id, newer than the cluster', 9, { cluster: undefined }, null],
    ['without an id, older than the cluster', 1, { cluster: undefined }, 'before this cluster was founded'],
    ['that was salvaged', 9, { cluster: undefined, source: 'flockmq salvage 1' }, 'salvaged'],
  ])('a backup %s', async (_name, day, header, objection) => {
    const checked = requireReplaceable((await backup(day, header, 'a.backup')).file, origin)
    await (objection === null ? expect(checked).resolves.toBeUndefined() : expect(checked).rejects.toThrow(objection))
  })

  test('an unreadable header is kept, but an empty file is not', async () => {
    const { file } = await backup(1)
    truncateSync(file, 20)
    await expect(requireReplaceable(file, origin)).rejects.toThrow('cannot be read (The backup is truncated')
    truncateSync(file, 0)
    await expect(requireReplaceable(file, origin)).resolves.toBeUndefined()
  })
})

describe('the copy of a piped backup', () => {
  test.each([
    ['the first writable directory', () => [join(directory, 'none'), directory], 0],
    ['memory', () => [join(directory, 'none')], 6],
  ])('can be read twice from %s', async (_name, directories, memoryBytes) => {
    const spool = await openSpool(directories(), memoryBytes)
    for (const text of ['abc', 'def']) await spool.append(Buffer.from(text))
    let read = ''
    for (const pass of [spool.read(), spool.read()]) for await (const chunk of pass) read += Buffer.from(chunk)
    expect(read).toBe('abcdefabcdef')
    expect(readdirSync(directory)).toEqual([])
    await spool.close()
  })

  test('names the directory and the remedy if it does not fit in memory', async () => {
    const spool = await openSpool([join(directory, 'none')], 2)
    await expect(spool.append(Buffer.from('abc'))).rejects.toThrow(/none": there is no such file\)\. Set TMPDIR/)
  })
})
