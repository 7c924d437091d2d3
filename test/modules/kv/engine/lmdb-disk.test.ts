import fs, { cpSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Clock } from '../../../../src/base/time/clock.ts'
import { FORMAT_KEY } from '../../../../src/kv/engine/disk/layout.ts'
import type { Cursor, Family, Write } from '../../../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../../../src/kv/engine/lmdb/engine.ts'
import { openEnvironment } from '../../../../src/kv/engine/lmdb/environment.ts'
import { until } from '../../../support/wait.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const MIB = 1024 * 1024
const bytes = (text: string) => new TextEncoder().encode(text)
const key = (n: number) => bytes(String(n).padStart(8, '0'))
const open = (path: string, acceptLoss = false) => LmdbEngine.open({ path, acceptLoss })
const dataOf = (path: string) => join(path, 'lmdb', 'data.mdb')

function put(engine: LmdbEngine, n: number, size = 1_000, family: Family = 'inbox'): Promise<void> {
  const write: Write = { type: 'put', key: key(n), value: new Uint8Array(size).fill(n) }
  return engine.write({ writes: [{ family, write }], sync: true })
}

function count(engine: LmdbEngine, family: Family): number {
  const cursor = engine.cursor(family, {})
  let rows = 0
  while (cursor.next()) rows++
  cursor.close()
  return rows
}

async function fill(path: string, from: number, to: number): Promise<void> {
  const engine = await open(path)
  for (let n = from; n <= to; n++) await put(engine, n)
  await engine.close()
}

describe('lost writes are reported and the data is refused', () => {
  test('an older copy of the database', async () => {
    const path = newDirectory(MEMORY)
    await fill(path, 1, 40)
    cpSync(join(path, 'lmdb'), join(path, 'copy'), { recursive: true })
    await fill(path, 41, 100)
    cpSync(join(path, 'copy'), join(path, 'lmdb'), { recursive: true })
    const refused = {
      code: 'STORAGE_FAILED',
      message: expect.stringMatching(/batch 100 was durable, but .* ends at batch 40/),
    }
    await expect(open(path)).rejects.toMatchObject(refused)
    await expect(open(path)).rejects.toMatchObject(refused)
    const engine = await open(path, true)
    expect([engine.lost, engine.durable(), count(engine, 'inbox')]).toEqual([60, 40, 40])
    await put(engine, 1_000)
    await engine.close()
    const next = await open(path)
    expect([next.lost, next.durable(), count(next, 'inbox')]).toEqual([0, 41, 41])
    await next.close()
  })

  test('a missing file', async () => {
    const path = newDirectory(MEMORY)
    await fill(path, 1, 10)
    rmSync(dataOf(path))
    await expect(open(path)).rejects.toMatchObject({
      message: expect.stringMatching(/batch 10 was durable.* is empty/),
    })
  })

  test('a truncated file', async () => {
    const path = newDirectory(MEMORY)
    await fill(path, 1, 100)
    truncateSync(dataOf(path), statSync(dataOf(path)).size - 8_192)
    await expect(open(path)).rejects.toMatchObject({
      code: 'STORAGE_FAILED',
      message: expect.stringMatching(/data\.mdb" is truncated: it has \d+ of \d+ bytes/),
    })
    await expect(open(path, true)).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
  })

  test('damaged records', async () => {
    const path = newDirectory(MEMORY)
    await fill(path, 1, 100)
    const data = readFileSync(dataOf(path))
    let found = 0
    for (let at = data.indexOf(key(50)); at >= 0; at = data.indexOf(key(50), at + 1)) {
      data[at + 8 + 500]! ^= 1
      found++
    }
    expect(found).toBeGreaterThan(0)
    writeFileSync(dataOf(path), data)
    const engine = await open(path)
    const damaged = { code: 'STORAGE_FAILED', message: expect.stringContaining('is damaged: checksum mismatch') }
    expect(() => engine.get('inbox', key(50))).toThrow(expect.objectContaining(damaged))
    expect(engine.get('inbox', key(49))).toHaveLength(1_000)
    expect(() => count(engine, 'inbox')).toThrow(expect.objectContaining(damaged))
    await engine.close()
  })

  test('a newer format, which is left unchanged', async () => {
    const path = newDirectory(MEMORY)
    await fill(path, 1, 1)
    const { environment, internal } = openEnvironment(join(path, 'lmdb'), { mapBytes: MIB, families: [] })
    internal.putSync(FORMAT_KEY, Buffer.from([0, 0, 0, 9]))
    await environment.close()
    const refused = { code: 'STORAGE_FAILED', message: expect.stringContaining('format 9 is newer') }
    await expect(open(path)).rejects.toMatchObject(refused)
    await expect(open(path, true)).rejects.toMatchObject(refused)
  })
})

test('a large deleteRange is atomic for readers, together with the writes around it', async () => {
  const engine = await open(newDirectory(MEMORY))
  const puts = Array.from({ length: 3_000 }, (_, n) => ({ type: 'put' as const, key: key(n), value: bytes('old') }))
  await engine.write({ writes: puts.map((write) => ({ family: 'inbox', write })), sync: true })
  const before = engine.cursor('inbox', {})
  const after: Write[] = [
    { type: 'put', key: bytes('00000001'), value: bytes('new') },
    { type: 'deleteRange', start: bytes('0'), end: bytes('1') },
    { type: 'put', key: bytes('00000002'), value: bytes('new') },
  ]
  const done = engine
    .write({ writes: after.map((write) => ({ family: 'inbox', write })), sync: true })
    .then(() => 'done')
  const seen = new Set<number>()
  while ((await Promise.race([done, new Promise((resolve) => setImmediate(resolve))])) !== 'done') {
    seen.add(count(engine, 'inbox'))
  }
  expect([...seen].filter((rows) => rows !== 3_000 && rows !== 1)).toEqual([])
  expect(count(engine, 'inbox')).toBe(1)
  let rows = 0
  while (before.next()) rows++
  expect(rows).toBe(3_000)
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
    const { data, index } = await engine.between(() => ({
      data: engine.cursor('inbox', {}),
      index: engine.get('meta', key(1)),
    }))
    const found = data.next() ? data.value : undefined
    expect(found).toEqual(index)
    data.close()
  }
  await writing
  await engine.close()
})

test('free pages in the file count as free space, and are reused', async () => {
  const path = newDirectory(MEMORY)
  // Other processes write to the same file system, so its free space is held constant.
  const disk = await fs.promises.statfs(path)
  const statfs = vi.spyOn(fs.promises, 'statfs').mockResolvedValue(disk)
  syncBuiltinESMExports()
  onTestFinished(() => {
    statfs.mockRestore()
    syncBuiltinESMExports()
  })
  let cancelCheck = () => {}
  let pendingCheck: (() => void) | null = null
  const clock: Clock = {
    now: () => 0,
    monotonic: () => 0,
    after: (_ms, callback) => {
      pendingCheck = callback
      return cancelCheck
    },
  }
  const engine = await LmdbEngine.open({ path, clock })
  cancelCheck = () => (pendingCheck = null)
  const seen = async () => {
    const before = pendingCheck
    before?.()
    await until(() => expect(pendingCheck !== before).toBe(true))
    return { freeBytes: engine.stats().freeBytes, bytes: engine.bytes('inbox') }
  }
  for (let n = 0; n < 40; n++) await put(engine, n, MIB)
  const full = await seen()
  expect(full.bytes).toBeGreaterThan(40 * MIB)
  const all: Write = { type: 'deleteRange', start: key(0), end: key(99) }
  await engine.write({ writes: [{ family: 'inbox', write: all }], sync: true })
  const size = statSync(dataOf(path)).size
  const empty = await seen()
  expect(empty.freeBytes - full.freeBytes).toBeGreaterThan(30 * MIB)
  expect(empty.bytes).toBe(0)
  for (let n = 0; n < 30; n++) await put(engine, n, MIB)
  expect(statSync(dataOf(path)).size).toBeLessThan(1.2 * size)
  await engine.close()
})

test('a hanging write is reported until it completes', async () => {
  let nowMs = 0
  const clock: Clock = { now: () => nowMs, monotonic: () => nowMs, after: () => () => {} }
  const engine = await LmdbEngine.open({ path: newDirectory(MEMORY), clock })
  const write = put(engine, 1)
  await new Promise((resolve) => process.nextTick(resolve))
  nowMs = 12_000
  expect(engine.health()).toEqual([{ part: 'disk', message: expect.stringContaining('12 s') }])
  expect(engine.stats().pressure?.oldestWriteMs).toBe(12_000)
  await write
  expect(engine.health()).toEqual([])
  await engine.close()
  expect(() => engine.get('raft', key(1))).toThrow(expect.objectContaining({ code: 'CLOSED' }))
  expect(() => engine.cursor('inbox', {})).toThrow(expect.objectContaining({ code: 'CLOSED' }))
})

test('grows beyond its initial memory map, even while old snapshots are being read', async () => {
  const engine = await LmdbEngine.open({ path: newDirectory(MEMORY), mapBytes: MIB })
  const old: Cursor[] = []
  for (let n = 0; n < 100; n++) {
    await put(engine, n, 200_000)
    if (n % 20 === 19) old.push(engine.cursor('inbox', {}))
    expect(engine.get('inbox', key(n >> 1))?.[0]).toBe(n >> 1)
  }
  for (const [i, cursor] of old.entries()) {
    let rows = 0
    while (cursor.next()) expect(cursor.value[100]).toBe(rows++)
    expect(rows).toBe(20 * (i + 1))
  }
  await engine.close()
})

test('supports more concurrent snapshots than the default reader limit of LMDB', async () => {
  const engine = await open(newDirectory(MEMORY))
  const cursors = []
  for (let n = 0; n < 300; n++) {
    await put(engine, n, 10)
    cursors.push(engine.cursor('inbox', {}))
  }
  for (const [n, cursor] of cursors.entries()) {
    let rows = 0
    while (cursor.next()) rows++
    expect(rows).toBe(n + 1)
  }
  await engine.close()
})
