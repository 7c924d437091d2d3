/** Tells reads that fail once from parts of a file that stay unreadable. */
import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { VERIFY } from '../../../src/kv/engine/damage.ts'
import { loadBinding } from '../../../src/kv/engine/rocksdb/platform.ts'
import { batchOf, damageIn, erasureOf, type Kind, keyOf, openEngine } from './damage-rig.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
})

const EIO = Object.assign(new Error('EIO: i/o error, read'), { code: 'EIO', syscall: 'read' })
const preadError = (text: string) => new Error(`IO error: While pread offset 0 len 9: /store/000012.sst: ${text}`)
const throwing = (error: Error) => () => {
  throw error
}

/** Opens a store with 100 records, none of which is cached. */
async function filled(kind: Kind) {
  const path = newDirectory(MEMORY)
  const values = Array.from({ length: 100 }, () => randomBytes(9_000))
  const first = await openEngine(kind, path)
  const writes = values.map((value, n) => ({ type: 'put' as const, key: keyOf('retain', n), value }))
  await first.write(batchOf('retain', writes))
  await first.close()
  const engine = await openEngine(kind, path)
  onTestFinished(() => engine.close())
  const isRight = (n: number) => values[n]!.equals(engine.get('retain', keyOf('retain', n), VERIFY) ?? Buffer.of())
  return { path, engine, isRight }
}

test('LMDB takes only a repeated EIO for damage', async () => {
  const { engine, isRight } = await filled('lmdb')
  const read = vi.spyOn(fs, 'readSync').mockImplementationOnce(throwing(EIO))
  syncBuiltinESMExports()
  while (!(await engine.verifyFiles(2 ** 20)));
  expect([isRight(1), engine.damage.found]).toEqual([true, []])
  read.mockImplementation(throwing(EIO))
  const damage = damageIn(() => isRight(1))
  read.mockRestore()
  syncBuiltinESMExports()
  expect(damage).toMatchObject({ family: 'retain' })
})

test('RocksDB takes neither one EIO nor a lack of memory for damage', async () => {
  const { engine, isRight } = await filled('rocksdb')
  const get = vi.spyOn(await loadBinding(), 'db_get_many_sync')
  get.mockImplementationOnce(throwing(preadError('Input/output error')))
  expect(isRight(1)).toBe(true)
  get.mockImplementation(throwing(preadError('Cannot allocate memory')))
  expect(() => isRight(1)).toThrow('Cannot allocate memory')
  get.mockRestore()
  expect(engine.damage.found).toEqual([])
})

test("the check of RocksDB's files survives one EIO", async () => {
  const { engine } = await filled('rocksdb')
  const { open } = fs.promises
  let tables = 0
  vi.spyOn(fs.promises, 'open').mockImplementation((path, ...rest) =>
    String(path).endsWith('.sst') && tables++ === 0 ? Promise.reject(EIO) : open(path, ...rest),
  )
  syncBuiltinESMExports()
  while (!(await engine.verifyFiles(2 ** 20)));
  expect([tables > 1, engine.damage.found]).toEqual([true, []])
})

test('RocksDB does not take a second unreadable part of a table for absent records', async () => {
  const { path, engine, isRight } = await filled('rocksdb')
  const files = fs.readdirSync(join(path, 'rocksdb')).map((name) => join(path, 'rocksdb', name))
  const table = files.find((file) => file.endsWith('.sst') && fs.statSync(file).size > 900_000)!
  expect(isRight(0)).toBe(true)
  fs.truncateSync(table, 850_000)
  await engine.write(batchOf('retain', [erasureOf(damageIn(() => isRight(98))!)]))
  fs.truncateSync(table, 100_000)
  expect(damageIn(() => isRight(25))).toMatchObject({ family: 'retain' })
})
