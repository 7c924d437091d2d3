/** An error of the environment is reported as such. It is not damage, which a last copy would delete. */
import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { VERIFY } from '../../../../src/kv/engine/damage.ts'
import { damageKindOf, isBadSector, openFailed } from '../../../../src/kv/engine/disk/errors.ts'
import { corruptionOf } from '../../../../src/kv/engine/rocksdb/corruption.ts'
import { loadBinding } from '../../../../src/kv/engine/rocksdb/platform.ts'
import { fewerInCi } from '../../../suite/long.ts'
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

test.each(fewerInCi(['EIO', 'EBADMSG', 'ENOMEM']))(
  'LMDB repeats a read after %s, and then reports that error',
  async (code) => {
    const { engine, isRight } = await filled('lmdb')
    const fail = throwing(Object.assign(new Error(`${code}: read`), { code, syscall: 'read' }))
    const read = vi.spyOn(fs, 'readSync').mockImplementationOnce(fail)
    syncBuiltinESMExports()
    while (!(await engine.verifyFiles(2 ** 20)));
    expect([isRight(1), await engine.verifyFiles(1)]).toEqual([true, false])
    read.mockImplementation(fail)
    expect(() => damageIn(() => isRight(1))).toThrow(`Cannot read the database: ${code}`)
    await expect(engine.verifyFiles(2 ** 20)).rejects.toThrow(code)
    read.mockRestore()
    syncBuiltinESMExports()
    expect([await engine.verifyFiles(1), isRight(1), engine.damage.found]).toEqual([false, true, []])
  },
)

test.each(['Input/output error', 'Bad message', 'Cannot allocate memory'])(
  'RocksDB repeats a read after "%s", and then reports that error',
  async (text) => {
    const { engine, isRight } = await filled('rocksdb')
    const get = vi.spyOn(await loadBinding(), 'db_get_many_sync')
    get.mockImplementationOnce(throwing(preadError(text)))
    expect(isRight(1)).toBe(true)
    get.mockImplementation(throwing(preadError(text)))
    expect(() => damageIn(() => isRight(1))).toThrow(text)
    get.mockRestore()
    expect([isRight(1), engine.damage.found]).toEqual([true, []])
  },
)

test.each([
  ['IO error: while stat a file for size: /store/000012.sst: Permission denied', undefined],
  ['IO error: While open a file for random read: /store/000012.sst: Too many open files', undefined],
  ['IO error: No such file or directory: While open a file for random read: /store/000012.sst', 'unreadable'],
])('what RocksDB calls a corruption is judged by its cause: %s', (cause, kind) => {
  const error = Object.assign(new Error(`Corruption: ${cause}`), { code: 'LEVEL_CORRUPTION' })
  expect([damageKindOf(error), corruptionOf(error) !== null]).toEqual([kind, kind !== undefined])
})

test.each([/sst$/, /log$/, /MANIFEST/])('RocksDB does not take EIO in %s for a missing file', async (pattern) => {
  const { engine } = await filled('rocksdb')
  const { open } = fs.promises
  vi.spyOn(fs.promises, 'open').mockImplementation((path, ...rest) =>
    pattern.test(String(path)) ? Promise.reject(EIO) : open(path, ...rest),
  )
  syncBuiltinESMExports()
  await expect(engine.verifyFiles(2 ** 30)).rejects.toThrow('EIO')
  expect(engine.damage.found).toEqual([])
})

test.each(['moved', 'copied'])('LMDB leaves another database alone that is %s over its open file', async (how) => {
  const [own, other] = [await filled('lmdb'), await filled('lmdb')]
  for (const _ of [1, 2, 3]) await other.engine.write(batchOf('retain', []))
  await other.engine.close()
  const [to, from] = [own, other].map(({ path }) => join(path, 'lmdb/data.mdb')) as [string, string]
  const bytes = fs.readFileSync(from)
  if (how === 'moved') fs.renameSync(from, to)
  else fs.writeFileSync(to, bytes)
  await expect(own.engine.write(batchOf('retain', []))).rejects.toThrow('was replaced while it was open')
  expect(fs.readFileSync(to).equals(bytes)).toBe(true)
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

test.each([
  [EIO.message, true],
  ['IO error: While pread offset 0 len 53: store/rocksdb/000012.sst: Input/output error', true],
  ['IO error: While fdatasync: store/rocksdb/000004.log: Input/output error', false],
  ['ENOMEM: not enough memory, read', false],
])('whether "%s" is a bad sector', (message, expected) => {
  expect(isBadSector(openFailed('store', new Error(message)))).toBe(expected)
})
