/** RocksDB returns the space of deleted data without further writes. The tests wait in parallel, on real timers. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'vitest'
import type { Family, Write } from '../../../../src/kv/engine/engine.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import {
  headroomBytesMax,
  openOptions,
  reclaimBytesMin,
  type TuningOptions,
} from '../../../../src/kv/engine/rocksdb/tuning.ts'
import { rowsOf, ScanTimeout } from '../../../../src/kv/engine/scan.ts'
import { until } from '../../../support/wait.ts'
import { MEMORY, SMALL } from './disk-engine.ts'
import { smallDisk } from './small-disk.ts'

const MIB = 1024 * 1024
/** Less garbage than this may stay, in the tables and again in the log. */
const KEPT_BYTES = reclaimBytesMin(SMALL)

const key = (n: number) => Buffer.from(`k${String(n).padStart(7, '0')}`)
const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)
const put = (n: number, value: Uint8Array): Write => ({ type: 'put', key: key(n), value })
const remove = (n: number): Write => ({ type: 'delete', key: key(n) })

class Database {
  readonly path: string
  engine!: RocksEngine

  constructor(parent = MEMORY) {
    this.path = mkdtempSync(join(parent, 'flockmq-engine-'))
  }

  async open(tuning: TuningOptions = SMALL): Promise<this> {
    this.engine = await RocksEngine.open({ path: this.path, tuning })
    return this
  }

  async write(family: Family, writes: Write[], perBatch: number): Promise<void> {
    for (let at = 0; at < writes.length; at += perBatch) {
      const batch = writes.slice(at, at + perBatch).map((write) => ({ family, write }))
      await this.engine.write({ writes: batch, sync: true })
    }
  }

  bytes(suffix: '.sst' | '.log'): number {
    const directory = join(this.path, 'rocksdb')
    const files = readdirSync(directory).filter((name) => name.endsWith(suffix))
    return files.reduce((sum, name) => sum + (statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0), 0)
  }

  /** The size of the database, as a store that is short of space sees it. */
  readonly urgently = (): number => {
    this.engine.reclaim()
    return this.bytes('.sst') + this.bytes('.log')
  }

  keys(family: Family): string[] {
    const cursor = this.engine.cursor(family, {})
    const keys: string[] = []
    while (cursor.next()) keys.push(Buffer.from(cursor.key).toString('latin1'))
    cursor.close()
    return keys
  }

  async remove(): Promise<void> {
    await this.engine.close()
    rmSync(this.path, { recursive: true })
  }
}

describe.concurrent('reclaiming', () => {
  test('a scan that times out in deleted keys has them compacted', async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    const value = Buffer.from('v')
    const all = range(0, 200_000)
    await database.write(
      'dist',
      all.map((n) => put(n, value)),
      5_000,
    )
    // With this much live data, the family is not compacted for its space.
    await database.write(
      'dist',
      range(300_000, 300_400).map((n) => put(n, randomBytes(50_000))),
      20,
    )
    await database.write('dist', all.slice(1, -1).map(remove), 5_000)
    const open = (msMax: number) => database.engine.cursor('dist', { end: key(200_000) }, { msMax })
    const cursor = open(1)
    expect(() => cursor.next() && cursor.next()).toThrow(ScanTimeout)
    expect(() => cursor.next()).toThrow(ScanTimeout)
    cursor.close()
    const keys = await until(() => Array.from(rowsOf(open(10)), (row) => String(row.key)))
    expect(keys).toEqual(['k0000000', 'k0199999'])
  })

  test('large values end a read early, which is no timeout', async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    await database.write(
      'inbox',
      range(0, 200).map((n) => put(n, randomBytes(500 * n))),
      10,
    )
    expect([...rowsOf(database.engine.cursor('inbox', {}, { msMax: 600_000 }))]).toHaveLength(200)
  })

  test.for([
    ['inbox', 50_000],
    ['inbox', 300],
    ['retain', 50_000],
    ['retain', 300],
  ] as const)('a full disk: %s with values of %i bytes', async ([family, bytes], { expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    const all = range(0, Math.floor((20 * MIB) / bytes))
    const values = all.map(() => randomBytes(bytes))
    const isKept = (n: number) => n % 50 === 0
    await database.write(
      family,
      all.map((n) => put(n, values[n]!)),
      Math.ceil(100_000 / bytes),
    )
    await database.write(family, all.filter((n) => !isKept(n)).map(remove), 500)
    await until(async () => expect(await database.urgently()).toBeLessThan(2 * KEPT_BYTES + MIB))

    // The padding is invisible and has deleted nothing, also after a restart.
    await database.engine.close()
    await database.open()
    expect(database.keys(family)).toEqual(all.filter(isKept).map((n) => key(n).toString()))
    expect(all.filter((n) => isKept(n) && !values[n]!.equals(database.engine.get(family, key(n))!))).toEqual([])
  })

  test.for(['inbox', 'retain'] as const)(
    'a roomy disk: a few large values among small ones in %s',
    async (family, { expect, onTestFinished }) => {
      const database = await new Database().open()
      onTestFinished(() => database.remove())
      // RocksDB values a tombstone by the average value, which is far too little for these.
      await database.write(
        family,
        range(1_000, 21_000).map((n) => put(n, randomBytes(20))),
        1_000,
      )
      await database.write(
        family,
        range(0, 100).map((n) => put(n, randomBytes(200_000))),
        1,
      )
      await database.write(family, range(0, 100).map(remove), 100)
      await until(() => expect(database.bytes('.sst') + database.bytes('.log')).toBeLessThan(2 * KEPT_BYTES + MIB))
      expect(database.keys(family)).toHaveLength(20_000)
    },
  )

  test('a key range that was deleted before a restart', async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    await database.write(
      'inbox',
      range(0, 4_000).map((n) => put(n, randomBytes(5_000))),
      20,
    )
    await database.write('inbox', [{ type: 'deleteRange', start: key(1), end: key(4_000) }], 1)
    await database.engine.close()
    await database.open()
    await until(async () => expect(await database.urgently()).toBeLessThan(2 * KEPT_BYTES))
    expect(database.keys('inbox')).toEqual([key(0).toString()])
  })

  test("a roomy disk: a stream's segments, both few keys and many", async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    await database.write(
      'stream',
      range(0, 640).map((n) => put(n, randomBytes(32_000))),
      3,
    )
    const segments = [1, 17, 34, 300, 639]
    await database.write(
      'stream',
      segments.slice(1).map((end, i) => ({ type: 'deleteRange', start: key(segments[i]!), end: key(end) })),
      1,
    )
    await until(() => expect(database.bytes('.sst') + database.bytes('.log')).toBeLessThan(2 * KEPT_BYTES + MIB))
    expect(database.keys('stream')).toEqual([key(0).toString(), key(639).toString()])
  })

  test('values that many keys shared', async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    const values = range(0, 400).map(() => randomBytes(50_000))
    await database.write(
      'inbox',
      range(0, 4_000).map((n) => put(n, values[Math.floor(n / 10)]!)),
      10,
    )
    await database.write('inbox', range(1, 4_000).map(remove), 500)
    await until(async () => expect(await database.urgently()).toBeLessThan(2 * KEPT_BYTES))
    expect(values[0]!.equals(database.engine.get('inbox', key(0))!)).toBe(true)
  })

  test('the log that an idle family keeps, and the headroom for a compaction', async ({ expect, onTestFinished }) => {
    const database = await new Database().open()
    onTestFinished(() => database.remove())
    await database.write('cluster', [put(0, randomBytes(1))], 1)
    await database.write(
      'inbox',
      range(0, 200).map((n) => put(n, randomBytes(50_000))),
      2,
    )
    expect(database.bytes('.log')).toBeGreaterThan(10_000_000)
    await until(() => expect(database.urgently() - database.bytes('.sst')).toBeLessThan(KEPT_BYTES))
    await until(() => expect(database.engine.stats().compactionBytes! / 1e7).toBeCloseTo(1, 1))
  })
})

describe('bulk queues', () => {
  const BULK = { hasBulkQueues: true }

  test('open what universal compaction has stored, and the reverse', async ({ expect, onTestFinished }) => {
    const database = new Database()
    onTestFinished(() => database.remove())
    for (const [round, tuning] of [SMALL, BULK, SMALL, BULK].entries()) {
      await database.engine?.close()
      await database.open(tuning)
      const added = range(100 * round, 100 * (round + 1)).map((n) => put(n, randomBytes(40_000)))
      await database.write('inbox', [...added, remove(round)], 10)
      expect(database.keys('inbox')).toEqual(range(round + 1, 100 * (round + 1)).map((n) => key(n).toString()))
    }
  })

  test('lose the tombstones that slow a scan, and the rest of a backlog is not rewritten', { tags: 'long' }, async ({
    expect,
    onTestFinished,
  }) => {
    const database = await new Database().open(BULK)
    onTestFinished(() => database.remove())
    const tables = () => readdirSync(join(database.path, 'rocksdb')).filter((name) => name.endsWith('.sst'))
    const value = randomBytes(MIB / 16)
    const small = range(0, 200_000)
    await database.write(
      'inbox',
      small.map((n) => put(n, value.subarray(0, 1))),
      5_000,
    )
    await database.write(
      'inbox',
      range(300_000, 300_000 + 600 * 16).map((n) => put(n, value)),
      4,
    )
    await until(() => expect(database.engine.stats().pressure!.level0Files).toBeLessThan(4))
    const large = tables().filter(
      (name) => (statSync(join(database.path, 'rocksdb', name), { throwIfNoEntry: false })?.size ?? 0) > 32 * MIB,
    )
    // No range tombstone covers deletions in this order.
    await database.write('inbox', small.slice(1, -1).reverse().map(remove), 5_000)
    const scan = (msMax: number) => [...rowsOf(database.engine.cursor('inbox', { end: key(200_000) }, { msMax }))]
    expect(() => scan(1)).toThrow(ScanTimeout)
    expect(await until(() => scan(10))).toHaveLength(2)
    expect(tables().filter((name) => large.includes(name)).length).toBeGreaterThanOrEqual(2)
  })

  test('have headroom for every compaction that can run at once', ({ expect }) => {
    expect([2, 3].map((threads) => headroomBytesMax({ ...BULK, threads }, 'inbox') / MIB)).toEqual([1_600, 2_304])
    expect([openOptions(BULK).parallelism, headroomBytesMax(BULK, 'inbox') / MIB]).toEqual([7, 5_120])
  })

  test('need a bounded headroom, and return deleted data although a copy would not fit', { tags: 'long' }, async ({
    expect,
    onTestFinished,
    skip,
  }) => {
    const disk = smallDisk(4_096) ?? skip('This user may not mount a tmpfs')
    const database = await new Database(disk).open({ ...BULK, threads: 2 })
    onTestFinished(() => database.remove())
    const { engine } = database
    const value = randomBytes(MIB / 16)
    const tablesMib = () => database.bytes('.sst') / MIB
    const report = (mebibytes: number) => {
      engine.reportLiveBytes('inbox', mebibytes * MIB)
      if (mebibytes < 1_800) engine.reclaim()
    }
    await database.write(
      'inbox',
      range(0, 1_800 * 16).map((n) => put(n, value)),
      4,
    )
    report(1_800)
    await until(() => expect(engine.stats().compactionBytes).toBe(1_600 * MIB))
    execFileSync('fallocate', ['-l', String(engine.stats().freeBytes - 1_000 * MIB), join(disk, 'filler')])

    await database.write('inbox', [{ type: 'deleteRange', start: key(0), end: key(600 * 16) }], 1)
    await until(() => {
      report(1_200)
      expect(tablesMib()).toBeLessThan(1_300)
    })
    await database.write('inbox', range(600 * 16, 1_800 * 16 - 1).map(remove), 500)
    await until(() => {
      report(0)
      expect(tablesMib()).toBeLessThan(reclaimBytesMin(BULK) / MIB)
    })
    expect(database.keys('inbox')).toEqual([key(1_800 * 16 - 1).toString()])
  })
})
