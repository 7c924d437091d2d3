/** Salvages the data directories of the releases, which hold every kind of record and were left by `kill -9`. */
import { execFileSync } from 'node:child_process'
import { createReadStream, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { backupFormat } from '../../../../../src/features/backup/all-stages.ts'
import {
  type BackupRecord,
  type BackupSource,
  verifyBackup,
  writeBackup,
} from '../../../../../src/features/backup/format/index.ts'
import { Findings } from '../../../../../src/features/backup/salvage/findings.ts'
import { salvageStore } from '../../../../../src/features/backup/salvage/salvage.ts'
import { DurableMarker } from '../../../../../src/kv/engine/disk/durable-marker.ts'
import { MemoryEngine } from '../../../../../src/kv/engine/memory/engine.ts'
import { Scratch } from '../../../../../src/kv/engine/salvage/scratch.ts'
import { archiveOf, backupOf, ENGINES } from '../../../../compat/data-directory.ts'
import { isFirst, RELEASES, type Release } from '../../../../compat/release.ts'
import { filesIn, flip, randomFault, seeds, withChange } from './faults.ts'

const format = backupFormat()
const HEADER = { id: 'id', createdAtMs: 0, source: 'test', tenant: null }
const LATEST = '68417114'

function unpack(release: Release, engine: string): string {
  const data = mkdtempSync(join(tmpdir(), 'flockmq-released-'))
  onTestFinished(() => rmSync(data, { recursive: true }))
  execFileSync('tar', ['-xzf', archiveOf(release, engine), '--no-same-owner', '-C', data])
  return join(data, 'store')
}

async function read(source: BackupSource) {
  const records: BackupRecord[] = []
  return { records, ...(await verifyBackup(format, source, (_, block) => records.push(...block))) }
}

async function salvage(store: string) {
  const lines: string[] = []
  const findings = new Findings(({ kind, text }) => lines.push(`${kind} ${text}`))
  const { records } = await salvageStore(store, new Scratch(new MemoryEngine(), () => {}), findings)
  return {
    ...(await read(writeBackup(format, HEADER, records(HEADER)))),
    report: lines.join('\n'),
    isComplete: findings.isComplete,
  }
}

describe.each(ENGINES)('%s', (engine) => {
  test.each(RELEASES)('an intact directory of %s gives what its backup has', async (release) => {
    const { counts, report } = await salvage(unpack(release, engine))
    expect(report).toBe('')
    expect(counts.queued).toBeGreaterThan(60)
    if (!isFirst(release)) expect(counts).toEqual((await read(createReadStream(backupOf(release)))).counts)
  })

  test('any damage gives a valid backup, which is called complete only if it is', async () => {
    const store = unpack(LATEST, engine)
    const intact = await salvage(store)
    const rowsOf = ({ records }: typeof intact) => JSON.stringify(records.filter(({ type }) => type === 'row'))
    for (const seed of seeds(25, 8)) {
      const { name, path, change } = randomFault(store, seed)
      const found = await withChange(path, change, () => salvage(store))
      if (found.isComplete) expect(found.checksum, name).toBe(intact.checksum)
      if (rowsOf(found) !== rowsOf(intact)) expect(found.report, name).toMatch(/^access /m)
      expect(found.report, name).not.toContain("the rest of the backup's section")
    }
  })
})

test('keeps the messages of a stream whose definition is lost, and warns of the lost bans', async () => {
  const store = unpack(LATEST, 'rocksdb')
  const table = filesIn(store, /\.sst$/).find((path) => readFileSync(path).includes('floods the broker'))!
  const { counts, report } = await withChange(
    table,
    () => null,
    () => salvage(store),
  )
  expect(counts.streamMessage).toBe((await salvage(store)).counts.streamMessage)
  expect(report).toMatch(/^rebuilt stream "salvaged-\w+" in tenant default/m)
  expect(report).toMatch(/^access .* bans and denials may be missing/m)
  expect(report).toMatch(/^missing the \d+ messages in queue "\$connector\/hook"/m)
})

test('rebuilds a lost session around its messages, and names a lost ban', async () => {
  const store = unpack(LATEST, 'lmdb')
  const destroy = (bytes: Buffer) => {
    for (const key of ['\x01default\0queue-v5\0\x01', '\x01default\0queue-v5\0\x02', 'floods the broker']) {
      for (let at = bytes.indexOf(key); at >= 0; at = bytes.indexOf(key, at + 1)) flip(bytes, at + key.length, 255)
    }
    return bytes
  }
  const { counts, records, report } = await withChange(join(store, 'lmdb/data.mdb'), destroy, () => salvage(store))
  const intact = (await salvage(store)).counts
  expect(counts).toEqual({ ...intact, row: intact.row - 1 })
  expect(records).toContainEqual(expect.objectContaining({ type: 'session', clientId: 'queue-v5', limits: null }))
  expect(report).toMatch(/^rebuilt session "queue-v5" in tenant default/m)
  expect(report).toMatch(/^missing 1 of the \d bans/m)
  expect(report).toMatch(/^uncertain .*ban .*banned/m)
})

test('reports a store that is older than its data directory', async () => {
  const store = unpack(LATEST, 'lmdb')
  const outside = new DurableMarker(join(store, '../durable'))
  outside.write(10_000)
  outside.close()
  expect((await salvage(store)).report).toMatch(/^uncertain .*the store is an older copy/m)
})
