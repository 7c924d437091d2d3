/** The default tuning of RocksDB, which most engine tests replace with a small one. */
import { randomBytes } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { STORE_OPTIONS } from '../../../../src/config/schema-store.ts'
import { FAMILIES, type Family } from '../../../../src/kv/engine/engine.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { LogLimit } from '../../../../src/kv/engine/rocksdb/log-limit.ts'
import {
  COLUMN_NAMES,
  needsBulkQueues,
  openOptions,
  type TuningOptions,
} from '../../../../src/kv/engine/rocksdb/tuning.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { until } from '../../../support/wait.ts'
import { newDirectory } from './disk-engine.ts'

const MIB = 1024 * 1024
const GIB = 1024 * MIB

async function open(tuning: TuningOptions = {}) {
  const path = newDirectory()
  const engine = await RocksEngine.open({ path, tuning })
  onTestFinished(() => engine.close())
  const directory = join(path, 'rocksdb')
  const files = (suffix: string) =>
    readdirSync(directory).flatMap((name) =>
      name.endsWith(suffix) ? (statSync(join(directory, name), { throwIfNoEntry: false }) ?? []) : [],
    )
  const put = (family: Family, key: Uint8Array, value: Uint8Array) =>
    engine.write({ writes: [{ family, write: { type: 'put', key, value } }], sync: false })
  return { engine, files, put }
}

describe('the options', () => {
  test.each([8 * GIB, 16 * GIB, STORE_OPTIONS.cacheBytes.max])('a cache of %i bytes fits the binding', (cacheBytes) => {
    const smaller = openOptions({ cacheBytes: cacheBytes / 2 }).columns
    for (const [name, { cacheSize }] of Object.entries(openOptions({ cacheBytes }).columns)) {
      expect(cacheSize >>> 0).toBe(cacheSize)
      expect(cacheSize).toBeGreaterThanOrEqual(smaller[name]!.cacheSize)
    }
  })

  test('the database works with the largest cache and memtables', async () => {
    const { cacheBytes, memtableBytes } = STORE_OPTIONS
    const { engine, put } = await open({ cacheBytes: cacheBytes.max, memtableBytes: memtableBytes.max })
    await put('stream', Buffer.from('key'), Buffer.from('value'))
    expect(Buffer.from(engine.get('stream', Buffer.from('key'))!).toString()).toBe('value')
  })

  test('streams have small files only with a small disk or little memory', () => {
    const leveled = (tuning: TuningOptions) =>
      COLUMN_NAMES.filter((name) => openOptions(tuning).columns[name]!.compaction === 'level')
    expect(leveled({})).toEqual(['meta', 'cluster', 'default'])
    expect(leveled({ diskBytes: 512 * MIB })).toEqual(['meta', 'cluster', 'default', 'stream'])
    expect(leveled({ memtableBytes: 16 * MIB })).toEqual(['meta', 'cluster', 'default', 'stream'])
  })

  test('streams are compressed only if the process has the memory for it', () => {
    const isCompressed = (processBytesMax: number) => openOptions({ processBytesMax }).columns.stream!.compression
    expect([768 * MIB, 6 * GIB].map(isCompressed)).toEqual([false, true])
  })

  test.each<[string, TuningOptions, number, boolean]>([
    ['a server', {}, 0, true],
    ['a small disk', { diskBytes: 4 * GIB }, 0, false],
    ['little memory', { processBytesMax: GIB }, 40 * GIB, false],
    ['little memory, and queues that a copy would not fit beside', { processBytesMax: GIB }, 60 * GIB, true],
    ['small memtables', { memtableBytes: 16 * MIB }, 0, false],
    ['memtables that are larger still', { memtableBytes: GIB }, 0, false],
  ])('the shape of the queues with %s', (_, given, inboxBytes, isBulk) => {
    const tuning = { diskBytes: 100 * GIB, processBytesMax: 6 * GIB, ...given }
    const hasBulkQueues = needsBulkQueues(tuning, { inboxBytes, freeBytes: tuning.diskBytes - inboxBytes })
    const { compaction, compression } = openOptions({ ...tuning, hasBulkQueues }).columns.inbox!
    expect([compaction, compression]).toEqual([isBulk ? undefined : 'universal', false])
  })

  test('a disk that other data has filled does not give a small node bulk queues', () => {
    const tuning = { diskBytes: 100 * GIB, processBytesMax: 224 * MIB }
    expect(needsBulkQueues(tuning, { inboxBytes: 50 * MIB, freeBytes: 10 * MIB })).toBe(false)
  })

  test('retained messages are compressed once they are large, and queues never', () => {
    const compressed = (bytes: number) => {
      const { columns } = openOptions({}, { retain: { bytes }, inbox: { bytes } })
      return COLUMN_NAMES.filter((name) => columns[name]!.compression)
    }
    expect(compressed(100 * MIB)).toEqual(['stream'])
    expect(compressed(GIB)).toEqual(['retain', 'stream'])
  })
})

test.each([
  ['stream', 80],
  ['retain', 24],
] as const)('%s keeps %i MiB in a few files', async (family, mebibytes) => {
  const { files, put } = await open()
  for (let n = 0; n < mebibytes * 32; n++) await put(family, randomBytes(8), randomBytes(MIB / 32))
  const flushedMib = () => files('.sst').reduce((sum, { size }) => sum + size, 0) / MIB
  await until(async () => expect(await flushedMib()).toBeGreaterThan(0.7 * mebibytes))
  await until(() => expect(files('.sst').length).toBeLessThan(8))
})

describe('the write-ahead log of a node without streams', () => {
  test('reserves no space for their memtables', async () => {
    const { files, put } = await open()
    await put('inbox', Buffer.from('key'), Buffer.from('value'))
    expect(files('.log').reduce((sum, { blocks }) => sum + blocks * 512, 0)).toBeLessThan(8 * MIB)
  })

  test.each(fewerInCi([true, false]))(
    'is trimmed although idle families hold it (bulk queues: %s)',
    async (hasBulkQueues) => {
      const { engine, files, put } = await open({ memtableBytes: 32 * MIB, hasBulkQueues })
      const key = Buffer.from('key')
      for (const family of ['retain', 'meta', 'delayed'] as const) await put(family, key, key)
      const value = Buffer.alloc(MIB / 8)
      for (let n = 0; n < 200 * 8; n++) await put('inbox', key, value)
      // RocksDB's own limit is at least 650 MiB.
      const logMib = () => files('.log').reduce((sum, { size }) => sum + size, 0) / MIB
      await until(async () => expect(await logMib()).toBeLessThan(128))
      expect(Buffer.from(engine.get('retain', key)!)).toEqual(key)
    },
  )

  test.each([
    [{}, 4],
    [{ hasBulkQueues: true }, 8],
  ])('is padded only in the families that were written and do not flush by themselves: %o', (tuning, times) => {
    const limit = new LogLimit(tuning)
    const write = (family: Family, used: number) =>
      limit.onWritten({ used, familyBytes: FAMILIES.map((each) => (each === family ? used : 0)) })
    const padded = [write('retain', 10), write('stream', 10), ...Array.from({ length: 500 }, () => write('inbox', MIB))]
    const names = padded.flatMap((due) => COLUMN_NAMES.filter((_, i) => due & (1 << i)))
    expect(names.sort()).toEqual(['default', 'retain'].flatMap((name) => Array(times).fill(name)))
  })
})
