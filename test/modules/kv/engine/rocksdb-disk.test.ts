import { randomBytes } from 'node:crypto'
import {
  appendFileSync,
  copyFileSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { BinaryWriter } from '../../../../src/base/bytes/binary.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'
import { FORMAT_KEY } from '../../../../src/kv/engine/disk/layout.ts'
import type { Family, Write } from '../../../../src/kv/engine/engine.ts'
import { closeDatabase, openDatabase } from '../../../../src/kv/engine/rocksdb/database.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { INTERNAL_FAMILY, PENDING_KEY } from '../../../../src/kv/engine/rocksdb/layout.ts'
import { appendEdits } from '../../../../src/kv/engine/rocksdb/linked-copy.ts'
import { frameRecord } from '../../../../src/kv/engine/rocksdb/log-format.ts'
import { Manifest, TAG } from '../../../../src/kv/engine/rocksdb/manifest.ts'
import { loadBinding } from '../../../../src/kv/engine/rocksdb/platform.ts'
import { openOptions } from '../../../../src/kv/engine/rocksdb/tuning.ts'
import { until } from '../../../support/wait.ts'
import { MEMORY, newDirectory, SMALL } from './disk-engine.ts'

const bytes = (text: string) => new TextEncoder().encode(text)
const key = (n: number) => bytes(String(n).padStart(8, '0'))
const open = (path: string, acceptLoss = false) => RocksEngine.open({ path, tuning: SMALL, acceptLoss })

function put(engine: RocksEngine, n: number, size = 1_000, sync = true): Promise<void> {
  const write: Write = { type: 'put', key: key(n), value: new Uint8Array(size).fill(n) }
  return engine.write({ writes: [{ family: 'inbox', write }], sync })
}

function count(engine: RocksEngine, family: Family): number {
  const cursor = engine.cursor(family, {})
  let rows = 0
  while (cursor.next()) rows++
  cursor.close()
  return rows
}

function logs(path: string): string[] {
  const directory = join(path, 'rocksdb')
  return readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .map((name) => join(directory, name))
}

/** Returns the directory of a closed database with 100 durable batches, all still in the write-ahead log. */
async function filledDirectory(): Promise<string> {
  const path = newDirectory(MEMORY)
  const engine = await open(path)
  for (let n = 1; n <= 100; n++) await put(engine, n)
  await engine.close()
  return path
}

describe('a damaged write-ahead log is reported and refused', () => {
  const longest = (path: string) => logs(path).sort((a, b) => statSync(b).size - statSync(a).size)[0]!
  const damages: [string, (log: string) => void][] = [
    [
      'bytes flipped in the middle',
      (log) => {
        const data = readFileSync(log)
        for (let at = data.length / 2; at < data.length / 2 + 20; at++) data[Math.floor(at)]! ^= 0xff
        writeFileSync(log, data)
      },
    ],
    ['truncated in the middle', (log) => truncateSync(log, Math.floor(statSync(log).size / 2))],
    ['gone', (log) => rmSync(log)],
  ]
  test.each(damages)('%s', async (_, damage) => {
    const path = await filledDirectory()
    damage(longest(path))
    const refused = { code: 'STORAGE_FAILED', message: expect.stringMatching(/batch 100 was durable, but .* lost/) }
    await expect(open(path)).rejects.toMatchObject(refused)
    await expect(open(path)).rejects.toMatchObject(refused)
    const engine = await open(path, true)
    const rest = count(engine, 'inbox')
    expect(rest).toBeLessThan(100)
    expect(engine.lost).toBe(100 - rest)
    expect(engine.durable()).toBe(rest)
    await put(engine, 1_000)
    await engine.close()
    const next = await open(path)
    expect([next.lost, next.durable(), count(next, 'inbox')]).toEqual([0, rest + 1, rest + 1])
    await next.close()
  })
})

describe('the durable marker', () => {
  const tear = (path: string, at: number) => {
    const file = join(path, 'durable')
    const data = readFileSync(file)
    data[at]! ^= 0xff
    writeFileSync(file, data)
  }

  test.each([0, 512])('survives a torn slot at offset %i', async (at) => {
    const path = await filledDirectory()
    tear(path, at)
    const engine = await open(path)
    expect(engine.durable()).toBe(100)
    await engine.close()
  })

  test('without a valid slot, the database is refused because losses cannot be ruled out', async () => {
    const path = await filledDirectory()
    tear(path, 3)
    tear(path, 512 + 9)
    await expect(open(path)).rejects.toMatchObject({
      code: 'STORAGE_FAILED',
      message: expect.stringContaining('damaged'),
    })
    rmSync(join(path, 'durable'))
    await expect(open(path)).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    await (await open(path, true)).close()
    await (await open(path)).close()
  })

  test('records each durable batch before it is acknowledged, without a close', async () => {
    const path = newDirectory(MEMORY)
    const engine = await open(path)
    for (let n = 1; n <= 20; n++) {
      await put(engine, n)
      // Read the higher of both slots from a copy, so that the engine's own writes are not disturbed.
      copyFileSync(join(path, 'durable'), join(path, 'copy'))
      const copy = readFileSync(join(path, 'copy'))
      const numbers = [0, 512].filter((at) => copy.length > at + 8).map((at) => Number(copy.readBigUInt64LE(at)))
      expect(Math.max(...numbers)).toBe(n)
    }
    await engine.close()
  })

  test('unsynced batches are durable once the engine is closed', async () => {
    const path = newDirectory(MEMORY)
    const engine = await open(path)
    await put(engine, 1, 10, false)
    expect(engine.durable()).toBe(0)
    await engine.close()
    const next = await open(path)
    expect([next.durable(), count(next, 'inbox')]).toEqual([1, 1])
    await next.close()
  })
})

describe('opening is refused for', () => {
  test.runIf(existsSync('/dev/full'))('a database whose durable marker cannot be written, until it can', async () => {
    const path = newDirectory(MEMORY)
    symlinkSync('/dev/full', join(path, 'durable'))
    await expect(open(path)).rejects.toMatchObject({
      code: 'STORAGE_FAILED',
      message: expect.stringContaining('ENOSPC'),
    })
    rmSync(join(path, 'durable'))
    await (await open(path)).close()
  })

  test('a database that another engine has open', async () => {
    const path = newDirectory(MEMORY)
    const engine = await open(path)
    await expect(open(path)).rejects.toMatchObject({ code: 'STORAGE_FAILED', message: expect.stringContaining('open') })
    await put(engine, 1)
    await engine.close()
  })

  test('a database of a newer format, which is left unchanged', async () => {
    const path = await filledDirectory()
    await withDatabase(path, (binding, database, columns) => {
      const batch = binding.batch_init()
      binding.batch_put(batch, FORMAT_KEY, Buffer.from([0, 0, 0, 9]), { column: columns[INTERNAL_FAMILY]! })
      binding.batch_write(database, batch, { sync: true })
    })
    const refused = { code: 'STORAGE_FAILED', message: expect.stringContaining('format 9 is newer') }
    await expect(open(path)).rejects.toMatchObject(refused)
    await expect(open(path, true)).rejects.toMatchObject(refused)
  })
})

describe('a large deleteRange', () => {
  const LARGE = 3_000
  const range = (start: string, end: string): Write => ({ type: 'deleteRange', start: bytes(start), end: bytes(end) })

  async function filled(path: string): Promise<RocksEngine> {
    const engine = await open(path)
    const writes = Array.from({ length: LARGE }, (_, n) => ({
      family: 'inbox' as const,
      write: { type: 'put' as const, key: key(n), value: bytes('old') },
    }))
    await engine.write({ writes, sync: true })
    return engine
  }

  test('is atomic for readers, together with the other writes of its batch and group', async () => {
    const engine = await filled(newDirectory(MEMORY))
    const before = engine.cursor('inbox', {})
    const large = (['00000001', '00000002'] as const).map((text, i): { family: Family; write: Write } => ({
      family: 'inbox',
      write: { type: 'put', key: bytes(text), value: bytes(`new ${i}`) },
    }))
    const calls = [
      put(engine, LARGE),
      engine.write({ writes: [large[0]!, { family: 'inbox', write: range('0', '1') }, large[1]!], sync: true }),
      engine.write({
        writes: [{ family: 'retain', write: { type: 'put', key: key(1), value: bytes('x') } }],
        sync: false,
      }),
    ]
    const done = Promise.all(calls).then(() => 'done')
    const seen = new Set<number>()
    while ((await Promise.race([done, new Promise((resolve) => setImmediate(resolve))])) !== 'done') {
      seen.add(count(engine, 'inbox'))
    }
    seen.add(count(engine, 'inbox'))
    for (const rows of seen) expect([LARGE, LARGE + 1, 1]).toContain(rows)
    expect(engine.get('inbox', key(2))).toEqual(Buffer.from('new 1'))
    expect(engine.get('inbox', key(1))).toBeUndefined()
    expect(count(engine, 'retain')).toBe(1)
    let rows = 0
    while (before.next()) rows++
    expect(rows).toBe(LARGE)
    await engine.close()
  })

  test('is never visible half done, however long it takes', async () => {
    const engine = await filled(newDirectory(MEMORY))
    const mark = (text: string): { family: Family; write: Write } => ({
      family: 'retain',
      write: { type: 'put', key: bytes(text), value: bytes('x') },
    })
    const ranges = Array.from({ length: 200 }, () => ({ family: 'inbox' as const, write: range('0', '1') }))
    const done = engine.write({ writes: [mark('first'), ...ranges, mark('last')], sync: true })
    await new Promise((resolve) => process.nextTick(resolve))
    // The worker writes the batch while this thread reads continuously.
    // The test's timeout cannot interrupt a synchronous loop, so the loop has its own.
    const endMs = performance.now() + 90_000
    while (engine.get('retain', bytes('first')) === undefined) {
      if (performance.now() > endMs) throw new Error('Timed out waiting for the batch to become visible')
    }
    expect(engine.get('retain', bytes('last'))).toBeDefined()
    expect(count(engine, 'inbox')).toBe(0)
    await done
    await engine.close()
  })

  test('that a crash left pending is executed at the next start', async () => {
    const path = newDirectory(MEMORY)
    let record: Uint8Array | undefined
    const engine = await filled(path)
    await engine.close()
    // Build the pending record of a batch with a deleteRange and a put, using the engine's own code.
    const { WriteGroup } = await import('../../../../src/kv/engine/disk/write-group.ts')
    const group = new WriteGroup(new ArrayBuffer(64))
    const after: Write = { type: 'put', key: bytes('00000005'), value: bytes('after') }
    group.add({
      writes: [
        { family: 'inbox', write: range('0', '1') },
        { family: 'inbox', write: after },
      ],
      sync: true,
    })
    record = group.bytes.slice(0, group.used)
    await withDatabase(path, (binding, database, columns) => {
      const batch = binding.batch_init()
      binding.batch_put(batch, PENDING_KEY, record!, { column: columns[INTERNAL_FAMILY]! })
      binding.batch_write(database, batch, { sync: true })
    })
    const next = await open(path)
    expect([count(next, 'inbox'), next.get('inbox', bytes('00000005'))]).toEqual([1, Buffer.from('after')])
    await next.close()
    await withDatabase(path, (binding, database, columns) => {
      const options = { column: columns[INTERNAL_FAMILY]!, valueEncoding: 'buffer' } as const
      expect(binding.db_get_many_sync(database, [PENDING_KEY], options)).toEqual([undefined])
    })
  })

  test('is unaffected by an empty or reversed range in the same batch', async () => {
    const engine = await filled(newDirectory(MEMORY))
    const writes = [range('2', '1'), range('1', '1'), range('00001000', '1')]
    await engine.write({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: true })
    expect(count(engine, 'inbox')).toBe(1_000)
    await engine.close()
  })
})

test('the write-ahead log is bounded even if only one family is written', async () => {
  const path = newDirectory(MEMORY)
  // With less, RocksDB raises the memtables of small families to its minimum size, and the log limit with them.
  const memtableBytes = 2 ** 23
  const engine = await RocksEngine.open({ path, tuning: { ...SMALL, memtableBytes } })
  const bound = 4 * memtableBytes
  let most = 0
  // Values must be far smaller than a memtable, or each fills one and the unflushed data grows with the value size.
  const size = 2 ** 17
  for (let n = 0; n < (2.5 * bound) / size; n++) {
    await put(engine, n, size, false)
    most = Math.max(
      most,
      logs(path).reduce((sum, log) => sum + (statSync(log, { throwIfNoEntry: false })?.size ?? 0), 0),
    )
  }
  // Writes during a flush come on top of the limit. Even with a late flush, they stop once the family's memtables are
  // full.
  expect(most).toBeLessThan(1.5 * bound)
  await engine.close()
})

test('cursors opened in between() all see the same batch', async () => {
  const engine = await open(newDirectory(MEMORY))
  const both = (n: number) =>
    engine.write({
      writes: (['inbox', 'meta'] as const).map((family) => ({
        family,
        write: { type: 'put', key: key(1), value: key(n) },
      })),
      sync: n % 2 === 0,
    })
  const writing = Promise.all(
    Array.from({ length: 300 }, (_, n) => new Promise((resolve) => setImmediate(resolve)).then(() => both(n))),
  )
  for (let round = 0; round < 50; round++) {
    const { data, index, number } = await engine.between(() => ({
      data: engine.cursor('inbox', {}),
      index: engine.get('meta', key(1)),
      number: engine.lastWritten(),
    }))
    const found = data.next() ? data.value : undefined
    expect(found).toEqual(index)
    expect(number).toBeGreaterThanOrEqual(engine.durable() - 300)
    data.close()
  }
  await writing
  await engine.close()
})

test('a hanging write is reported until it completes', async () => {
  let nowMs = 0
  const clock: Clock = { now: () => nowMs, monotonic: () => nowMs, after: () => () => {} }
  const engine = await RocksEngine.open({ path: newDirectory(MEMORY), tuning: SMALL, clock })
  const write = put(engine, 1)
  await new Promise((resolve) => process.nextTick(resolve))
  nowMs = 9_000
  expect(engine.health()).toEqual([])
  nowMs = 12_000
  expect(engine.health()).toEqual([{ part: 'disk', message: expect.stringContaining('12 s') }])
  expect(engine.stats().pressure?.oldestWriteMs).toBe(12_000)
  await write
  expect(engine.health()).toEqual([])
  await engine.close()
})

test('stats include data that is only in memtables', async () => {
  const engine = await open(newDirectory(MEMORY))
  for (let n = 0; n < 100; n++) await put(engine, n, 500, false)
  expect(engine.bytes('inbox')).toBe(100 * 508)
  await engine.close()
  await expect(put(engine, 1)).rejects.toMatchObject({ code: 'CLOSED' })
  expect(() => engine.get('raft', key(1))).toThrow(expect.objectContaining({ code: 'CLOSED' }))
  expect(() => engine.cursor('inbox', {})).toThrow(expect.objectContaining({ code: 'CLOSED' }))
})

test('the continuation of the last write before a close can still read', async () => {
  const engine = await open(newDirectory(MEMORY))
  const write = put(engine, 1).then(() => count(engine, 'inbox'))
  const closed = engine.close()
  expect(await write).toBe(1)
  await closed
})

test('stats follow the files of each family', async () => {
  const engine = await open(newDirectory(MEMORY))
  // Use random values, because lower levels are compressed.
  for (let n = 0; n < 12; n++) {
    const write: Write = { type: 'put', key: key(n), value: randomBytes(2 ** 20) }
    await engine.write({ writes: [{ family: 'inbox', write }], sync: false })
  }
  await until(async () => expect(await engine.bytes('inbox')).toBeGreaterThan(8 * 2 ** 20))
  const { freeBytes, diskBytes } = engine.stats()
  expect(engine.bytes('inbox')).toBeLessThan(16 * 2 ** 20)
  expect([engine.bytes('raft'), engine.bytes('dist')]).toEqual([0, 0])
  expect(freeBytes).toBeGreaterThan(0)
  expect(freeBytes).toBeLessThan(diskBytes!)
  expect(diskBytes).toBeLessThan(Number.POSITIVE_INFINITY)
  await until(() => expect(engine.stats().pressure).toMatchObject({ stalled: false, oldestWriteMs: 0 }))
  await engine.close()
})

test.each([3, 7, 9, 12])(
  'RocksDB reads an appended edit that starts %i bytes before the end of a block',
  async (left) => {
    const path = newDirectory()
    const directory = join(path, 'rocksdb')
    await withDatabase(path, () => {})
    const manifest = new Manifest(directory)
    await manifest.refresh()
    const { path: file, offset } = manifest.end()!
    // An edit with an unknown tag that readers may skip (8,292), and a value whose length takes three bytes.
    const length = 32_768 - left - offset - 7 - 5
    const filler = Uint8Array.of(0xe4, 0x40, (length & 127) | 128, ((length >> 7) & 127) | 128, length >> 14)
    appendFileSync(file, frameRecord(Buffer.concat([filler, Buffer.alloc(length)]), offset))
    expect(statSync(file).size).toBe(32_768 - left)
    const drop = new BinaryWriter(16)
    for (const value of [TAG.family, manifest.idOf('stream')!, TAG.familyDrop]) drop.varint(value)
    await appendEdits({ path: file, offset: 32_768 - left }, [drop.view()])

    // RocksDB refuses a database with a family that the caller does not name.
    const binding = await loadBinding()
    const options = openOptions(SMALL)
    const columns = Object.fromEntries(Object.entries(options.columns).filter(([name]) => name !== 'stream'))
    const opened = await openDatabase(binding, directory, { ...options, columns })
    expect(Object.keys(opened.columns)).not.toContain('stream')
    await closeDatabase(binding, opened.database)
  },
)

type Native = Awaited<ReturnType<typeof openDatabase>>

/** Opens a closed engine's database directly through the binding. */
async function withDatabase(
  path: string,
  work: (
    binding: Awaited<ReturnType<typeof loadBinding>>,
    database: Native['database'],
    columns: Native['columns'],
  ) => void,
): Promise<void> {
  const binding = await loadBinding()
  const { database, columns } = await openDatabase(binding, join(path, 'rocksdb'), openOptions(SMALL))
  work(binding, database, columns)
  await closeDatabase(binding, database)
}
