import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Config } from '../../../src/config/index.ts'
import { openEngine, storePath } from '../../../src/data-dir/engine.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { LmdbEngine } from '../../../src/kv/engine/lmdb/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { RocksEngine } from '../../../src/kv/engine/rocksdb/engine.ts'

afterEach(() => vi.unstubAllGlobals())

const MIB = 1024 * 1024

function newDirectory(): string {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-choice-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  mkdirSync(storePath(folder))
  return folder
}

/** Opens the engine as a node does, writes once and closes it. Returns the engine's class and the logged warnings. */
async function use(dataPath: string, engine: Config['store']['engine']) {
  const warnings: string[] = []
  const log = { ...silentLogger, warn: (_fields: object, message: string) => warnings.push(message) }
  const options = { engine, cacheBytes: 4 * MIB, memtableBytes: 4 * MIB, hangMs: 1_000, acceptLoss: false }
  const context = { log, hostId: 'h' as NodeId, dataPath, version: '0' }
  const opened = await openEngine(options, context)
  const put = { type: 'put', key: Buffer.from('k'), value: Buffer.from('v') } as const
  await opened.write({ writes: [{ family: 'inbox', write: put }], sync: true })
  await opened.close()
  return { kind: opened.constructor, warnings }
}

test('a new directory uses RocksDB if it is available, or the configured engine', async () => {
  expect(await use(newDirectory(), 'auto')).toEqual({ kind: RocksEngine, warnings: [] })
  expect(await use(newDirectory(), 'rocksdb')).toEqual({ kind: RocksEngine, warnings: [] })
  expect(await use(newDirectory(), 'lmdb')).toEqual({ kind: LmdbEngine, warnings: [] })
  expect(await use(newDirectory(), 'memory')).toEqual({ kind: MemoryEngine, warnings: [] })
})

test('a new directory falls back to LMDB with a warning if RocksDB has no binary', async () => {
  vi.stubGlobal('process', Object.create(process, { arch: { value: 'arm64' }, platform: { value: 'linux' } }))
  const folder = newDirectory()
  expect(await use(folder, 'auto')).toEqual({ kind: LmdbEngine, warnings: ['RocksDB is not available: using LMDB'] })
  expect(await use(folder, 'auto')).toEqual({ kind: LmdbEngine, warnings: [] })
  await expect(use(newDirectory(), 'rocksdb')).rejects.toMatchObject({
    code: 'STORAGE_FAILED',
    message: expect.stringContaining('no prebuilt binary for linux-arm64'),
  })
})

test('on macOS, a new directory uses LMDB, and an existing one keeps RocksDB', async () => {
  const existing = newDirectory()
  await use(existing, 'rocksdb')
  vi.stubGlobal('process', Object.create(process, { arch: { value: 'arm64' }, platform: { value: 'darwin' } }))
  expect(await use(newDirectory(), 'auto')).toEqual({ kind: LmdbEngine, warnings: [] })
  expect(await use(existing, 'auto')).toEqual({ kind: RocksEngine, warnings: [] })
})

test.each([
  ['rocksdb', 'lmdb', RocksEngine, 'written by RocksDB, but store.engine is "lmdb"; set it to "rocksdb"'],
  ['lmdb', 'rocksdb', LmdbEngine, 'written by LMDB, but store.engine is "rocksdb"; set it to "lmdb"'],
] as const)('a directory written by %s keeps that engine, and %s is rejected', async (first, second, kind, reason) => {
  const folder = newDirectory()
  await use(folder, first)
  await expect(use(folder, second)).rejects.toMatchObject({
    code: 'STORAGE_FAILED',
    message: expect.stringContaining(reason),
  })
  expect(await use(folder, 'auto')).toEqual({ kind, warnings: [] })
})
