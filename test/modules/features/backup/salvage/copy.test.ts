/** Compares the copy of a damaged database with a model of what was written. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { Batch, Engine, Family } from '../../../../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../../../../src/kv/engine/lmdb/engine.ts'
import { MemoryEngine } from '../../../../../src/kv/engine/memory/engine.ts'
import { RocksEngine } from '../../../../../src/kv/engine/rocksdb/engine.ts'
import type { Loss } from '../../../../../src/kv/engine/salvage/contract.ts'
import { copyStore } from '../../../../../src/kv/engine/salvage/copy.ts'
import { Scratch } from '../../../../../src/kv/engine/salvage/scratch.ts'
import { rowsOf } from '../../../../../src/kv/engine/scan.ts'
import { type Change, filesIn, flip, numbers, randomFault, seeds, withChange } from './faults.ts'

const USED: readonly Family[] = ['inbox', 'retain', 'stream']
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1')
const keyOf = (family: Family, number: number) =>
  Buffer.from(`${family}/${String(number).padStart(5, '0')}${number % 701 === 0 ? 'k'.repeat(4_000) : ''}`)
const familyOf = (key: Uint8Array) => USED.find((family) => text(key).startsWith(family)) ?? null

function contentOf(engine: Engine): Map<string, string> {
  const content = new Map<string, string>()
  for (const family of USED)
    for (const { key, value } of rowsOf(engine.cursor(family, {}))) content.set(text(key), text(value))
  return content
}

describe.each(['rocksdb', 'lmdb'] as const)('%s', (kind) => {
  const path = mkdtempSync(join(tmpdir(), 'flockmq-copy-'))
  const written = new Set<string>()
  let expected: Map<string, string>

  // Each opening flushes RocksDB, so the data is in two generations of table files and in the log.
  beforeAll(async () => {
    const below = numbers(1)
    for (let round = 0; round < 3; round++) {
      const engine = await (kind === 'lmdb' ? LmdbEngine.open({ path }) : RocksEngine.open({ path }))
      for (let batch = 0; batch < 30; batch++) {
        const family = USED[batch % USED.length]!
        const shared = Buffer.alloc(300, `shared ${round} ${batch}`)
        const writes: Batch['writes'] = []
        for (let at = 0; at < (round === 0 ? 250 : 30); at++) {
          const key = keyOf(family, round === 0 ? Math.floor(batch / 3) * 250 + at : below(2_500))
          const value = at < 8 ? shared : Buffer.alloc(at === 9 && batch < 3 ? 40_000 : 60, `<${round} ${batch} ${at}>`)
          written.add(text(key) + text(value))
          writes.push({ family, write: at % 10 === 8 ? { type: 'delete', key } : { type: 'put', key, value } })
        }
        if (batch === 9 + round && round > 0)
          writes.push({ family, write: { type: 'deleteRange', start: keyOf(family, 100), end: keyOf(family, 1_400) } })
        await engine.write({ writes, sync: true })
      }
      expected = contentOf(engine)
      await engine.close()
    }
  })
  afterAll(() => rmSync(path, { recursive: true }))

  async function copy(name = '') {
    const engine = new MemoryEngine()
    const [losses, unknown, damage]: [Loss[], string[], string[]] = [[], [], []]
    const lost = (loss: Loss) => void losses.push(loss)
    const findings = {
      lost,
      undeleted: lost,
      unknown: (why: string) => unknown.push(why),
      damaged: (_: string, why: string) => damage.push(why),
    }
    await copyStore(path, new Scratch(engine, () => {}), findings, familyOf)
    const found = contentOf(engine)
    const wrong = [...new Set([...expected.keys(), ...found.keys()])].filter(
      (key) => found.get(key) !== expected.get(key),
    )
    const isReported = (key: string) =>
      losses.some(
        ({ family, first, last }) =>
          key.startsWith(family) && (!first || text(first) <= key) && (!last || key <= text(last)),
      )
    const invented = wrong.filter((key) => found.has(key) && !written.has(key + found.get(key)))
    const unreported = unknown.length > 0 ? [] : wrong.filter((key) => !isReported(key))
    expect({ invented, unreported: unreported.slice(0, 3) }, name).toEqual({ invented: [], unreported: [] })
    return { wrong: wrong.length, isComplete: losses.length + unknown.length === 0, damage }
  }
  const fileWith = (content: string) => filesIn(path).find((file) => readFileSync(file).includes(content))!
  const copyWith = (file: string, change: Change) => withChange(file, change, copy)
  const EXACT = { wrong: 0, isComplete: true }

  test('copies an intact database exactly', async () => {
    expect(expected.size).toBeGreaterThan(4_000)
    expect(await copy()).toEqual({ ...EXACT, damage: [] })
  })

  test('invents nothing and reports every difference, whatever the damage', async () => {
    for (const seed of seeds(12, 4)) {
      const fault = randomFault(path, seed)
      await withChange(fault.path, fault.change, () => copy(fault.name))
    }
  })

  test.each(['<0 27 101>', '<2 27 11>'])(
    'corrects one flipped bit in the value %s, and reads around worse damage',
    async (value) => {
      const everyCopy = (mask: number) => (bytes: Buffer) => {
        for (let at = bytes.indexOf(value); at >= 0; at = bytes.indexOf(value, at + 60)) flip(bytes, at, mask)
        return bytes
      }
      expect(await copyWith(fileWith(value), everyCopy(4))).toEqual({
        ...EXACT,
        damage: [expect.stringContaining('corrected')],
      })
      const { wrong, isComplete } = await copyWith(fileWith(value), everyCopy(255))
      expect(isComplete).toBe(false)
      expect(wrong).toBeGreaterThan(0)
      expect(wrong).toBeLessThan(kind === 'lmdb' ? 2 : 130)
    },
  )

  test.runIf(kind === 'rocksdb')('needs no CURRENT, MANIFEST or footer', async () => {
    expect(await copyWith(filesIn(path, /CURRENT/)[0]!, () => null)).toMatchObject(EXACT)
    const changes: Change[] = [
      () => null,
      (bytes) => bytes.subarray(0, -1),
      (bytes) => bytes.subarray(0, bytes.length >> 1),
    ]
    for (const change of changes) {
      expect(await copyWith(filesIn(path, /MANIFEST/)[0]!, change)).toMatchObject({ wrong: 0, isComplete: false })
    }
    for (const table of [fileWith('<0 27 101>'), fileWith('rocksdb.compression_dict')]) {
      expect(await copyWith(table, (bytes) => bytes.subarray(0, -60))).toMatchObject(EXACT)
    }
    const halved = await copyWith(fileWith('<0 27 101>'), changes[2]!)
    expect(halved.wrong).toBeLessThan(0.7 * (await copyWith(fileWith('<0 27 101>'), () => null)).wrong)
  })

  test.runIf(kind === 'rocksdb')('corrects a flipped bit in a compression dictionary', async () => {
    const inDictionary: Change = (bytes) => flip(bytes, bytes.indexOf('37a430ec', 0, 'hex') + 20)
    const found = await copyWith(fileWith('rocksdb.compression_dict'), inDictionary)
    expect(found).toEqual({ ...EXACT, damage: [expect.stringContaining('corrected')] })
  })

  test.runIf(kind === 'lmdb')('needs no meta or branch page', async () => {
    const file = join(path, 'lmdb/data.mdb')
    const recovered = { ...EXACT, damage: expect.arrayContaining([expect.stringContaining('page')]) }
    const zeroPages = (flags: number, content: string) => (bytes: Buffer) => {
      const size = bytes.readUInt32LE(48)
      for (let at = 0; at < bytes.length; at += size) {
        if (
          bytes.readUInt32LE(at) === at / size &&
          bytes[at + 18] === flags &&
          bytes.subarray(at, at + size).includes(content)
        )
          bytes.fill(0, at, at + size)
      }
      return bytes
    }
    expect(await copyWith(file, zeroPages(8, ''))).toMatchObject(recovered)
    expect(await copyWith(file, zeroPages(1, 'retain/'))).toMatchObject(recovered)
  })

  test.runIf(kind === 'lmdb')('ignores the unused byte of the kind in every page header', async () => {
    const inEveryHeader: Change = (bytes) => {
      const size = bytes.readUInt32LE(48)
      for (let at = 2 * size; at < bytes.length; at += size)
        if (bytes.readUInt32LE(at) === at / size) flip(bytes, at + 19)
      return bytes
    }
    expect(await copyWith(join(path, 'lmdb/data.mdb'), inEveryHeader)).toEqual({ ...EXACT, damage: [] })
  })

  // This test changes the database, so it is the last.
  test.runIf(kind === 'lmdb')('reports damage that the engine has already cut out', async () => {
    const file = fileWith('<0 27 101>')
    const bytes = readFileSync(file)
    const size = bytes.readUInt32LE(48)
    for (let at = 0; at < bytes.length; at += size) {
      if (bytes.subarray(at, at + size).includes('<0 27 101>')) bytes.fill(0, at, at + size)
    }
    writeFileSync(file, bytes)
    const engine = await LmdbEngine.open({ path, tolerant: true })
    await engine.write({
      writes: [{ family: 'inbox', write: { type: 'delete', key: keyOf('inbox', 2_351) } }],
      sync: true,
    })
    await engine.close()
    expected.delete(text(keyOf('inbox', 2_351)))
    expect(await copy()).toMatchObject({ isComplete: false, damage: [] })
  })
})
