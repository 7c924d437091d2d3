import { readdirSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Scan } from '../../../../src/kv/engine/engine.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const keyOf = (i: number) => Buffer.from(String(i).padStart(4, '0'))
const scanFrom = (i: number): Scan => ({ start: keyOf(i), end: keyOf(2_000), keysMax: 100, bytesMax: 1 << 20 })

/** Opens an engine with 2,000 keys that are only in its SST files. */
async function coldEngine(prefetchFromBytes = 0) {
  const path = newDirectory(MEMORY)
  const first = await RocksEngine.open({ path })
  const puts = Array.from({ length: 2_000 }, (_, i) => ({ key: keyOf(i), value: Buffer.alloc(1_000, i) }))
  await first.write({ sync: true, writes: puts.map((put) => ({ family: 'inbox', write: { type: 'put', ...put } })) })
  await first.close()
  const engine = await RocksEngine.open({ path, prefetchFromBytes })
  onTestFinished(() => engine.close())
  const directory = join(path, 'rocksdb')
  const emptyFiles = () => {
    for (const name of readdirSync(directory)) if (name.endsWith('.sst')) truncateSync(join(directory, name))
  }
  return { engine, emptyFiles }
}

function count(engine: RocksEngine, scan: Scan): number {
  const cursor = engine.cursor('inbox', scan)
  let found = 0
  while (found < scan.keysMax && cursor.next()) found++
  cursor.close()
  return found
}

test('prefetched keys, and few others, are read from the cache, and corruption is left for the read to report', async () => {
  const { engine, emptyFiles } = await coldEngine()
  await engine.prefetch('inbox', scanFrom(100))
  emptyFiles()
  expect(count(engine, scanFrom(100))).toBe(100)
  await engine.prefetch('inbox', scanFrom(500))
  expect(() => count(engine, scanFrom(500))).toThrow(expect.objectContaining({ code: 'STORAGE_FAILED' }))
})

test('a small family is not prefetched', async () => {
  const { engine } = await coldEngine(1 << 30)
  expect(engine.prefetch('inbox', scanFrom(0))).toBeNull()
})

test('closing the engine resolves pending prefetches and accepts no new ones', async () => {
  const { engine } = await coldEngine()
  const waiting = Array.from({ length: 50 }, (_, i) => engine.prefetch('inbox', scanFrom(i)))
  await engine.close()
  await Promise.all(waiting)
  expect(engine.prefetch('inbox', scanFrom(0))).toBeNull()
})
