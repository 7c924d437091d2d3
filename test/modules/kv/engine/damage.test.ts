/** Damages the files of both disk engines. Set DAMAGE_SEEDS for a longer sweep. */
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { type Damage, DamagedStoreError, STRICT, VERIFY } from '../../../../src/kv/engine/damage.ts'
import type { Batch, Engine } from '../../../../src/kv/engine/engine.ts'
import { openReadOnly } from '../../../../src/kv/engine/lmdb/read-only.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { fileName } from '../../../../src/kv/engine/rocksdb/file-marker.ts'
import { linkWithout } from '../../../../src/kv/engine/rocksdb/linked-copy.ts'
import { Manifest } from '../../../../src/kv/engine/rocksdb/manifest.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { RUNS_LONG_TESTS } from '../../../suite/long.ts'
import {
  batchOf,
  check,
  damageIn,
  erasureOf,
  fill,
  harm,
  KEYS,
  type Kind,
  keyOf,
  openEngine,
  overwrite,
  PAGE_BYTES,
  someBatch,
  USED,
} from './damage-rig.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const SEEDS = Array.from(
  { length: Number(process.env.DAMAGE_SEEDS ?? (RUNS_LONG_TESTS ? 8 : 2)) },
  (_, index) => index + 1,
)

const originals = mkdtempSync(join(MEMORY, 'flockmq-damage-'))
const models = {} as Record<Kind, MemoryEngine>
beforeAll(async () => {
  for (const kind of ['lmdb', 'rocksdb'] as const) models[kind] = await fill(kind, join(originals, kind))
})
afterAll(() => rmSync(originals, { recursive: true }))

function copyOf(kind: Kind) {
  const path = newDirectory(MEMORY)
  cpSync(join(originals, kind), path, { recursive: true })
  const model = new MemoryEngine(models[kind].image())
  const open = async (tolerant = true) => {
    const engine = await openEngine(kind, path, tolerant)
    onTestFinished(() => engine.close())
    return engine
  }
  const write = (engine: Engine, batch: Batch) => engine.write(batch).then(() => model.write(batch))
  const files = (pattern: RegExp) =>
    readdirSync(join(path, kind)).flatMap((name) => (pattern.test(name) ? join(path, kind, name) : []))
  return { path, model, open, write, files }
}

/** RocksDB's blocks lose nothing to a single bit. */
const TWO_BITS = 3

function flip(file: string, at: number, mask = 1): void {
  overwrite(file, at, Buffer.of(readFileSync(file)[at]! ^ mask))
}

async function verifyFiles(engine: Engine): Promise<Damage[]> {
  while (!(await engine.verifyFiles!(64 * 1024)));
  return engine.damage!.found
}

describe.each(['lmdb', 'rocksdb'] as const)('%s', (kind) => {
  test('reports nothing if nothing is damaged', async () => {
    const { model, open, write } = copyOf(kind)
    const engine = await open()
    const random = seededRandom(1)
    for (let round = 0; round < 30; round++)
      await Promise.all([write(engine, someBatch(random, 'inbox', 200)), verifyFiles(engine)])
    expect([check(engine, model, random), await verifyFiles(engine)]).toEqual([0, []])
  })

  test.each(SEEDS)('is right or names the damage, and stays writable, seed %i', async (seed) => {
    const random = seededRandom(seed)
    const { model, open, write, files } = copyOf(kind)
    const running = seed % 2 === 0 ? await open() : null
    const large = files(/sst|data/).filter((file) => statSync(file).size > 4 * PAGE_BYTES)
    const targets = random.below(4) > 0 ? large : files(running === null ? /./ : /^(?!lock)/)
    const file = targets[random.below(targets.length)]!
    const size = statSync(file).size
    const action = harm(random, file)
    try {
      let engine = running ?? (await open())
      if (random.below(2) === 0) check(engine, model, random)
      for (const family of [...USED, ...USED]) await write(engine, someBatch(random, family, 60))
      const lost = check(engine, model, random)
      if (kind === 'lmdb' && action.startsWith('flipped')) expect(lost).toBeLessThanOrEqual(1)
      await engine.close()
      engine = await open()
      check(engine, model, random)
      for (const damage of engine.damage.found)
        if (damage.family !== null) await write(engine, batchOf(damage.family, [erasureOf(damage)]))
      for (const family of USED)
        expect(damageIn(() => [...rowsOf(engine.cursor(family, {}, VERIFY))])?.reason).toBeUndefined()
      expect(check(engine, model, random)).toBe(0)
    } catch (error) {
      if (!(error instanceof DamagedStoreError)) throw new Error(`${file} of ${size} bytes ${action}`, { cause: error })
      // Only the loss of a file, or damage to the few bytes that describe the store, may make it unusable.
      const isVital = /CURRENT|MANIFEST|log$/.test(file) || /deleted|cut/.test(action)
      if (!isVital) expect(error.message, action).toMatch(/^Cannot open the database/)
    }
  })
})

describe('lmdb', () => {
  /** Returns the positions of all pages, also free ones, that have LMDB's flag `kind`. */
  const pagesOf = (data: Buffer, kind: number) =>
    Array.from({ length: data.length / PAGE_BYTES }, (_, page) => page * PAGE_BYTES).filter(
      (at) => data[at + 18] === kind,
    )

  test.each(SEEDS)('loses at most one record to a flipped bit in the structure, seed %i', async (seed) => {
    const random = seededRandom(seed)
    const { path, model, files } = copyOf('lmdb')
    const file = files(/data/)[0]!
    const data = readFileSync(file)
    for (const kind of [1, 1, 1, 2, 2, 2, 2, 8]) {
      const pages = pagesOf(data, kind)
      const page = pages[random.below(pages.length)]!
      const tableBytes = kind === 8 ? 140 : data.readUInt16LE(page + 20)
      const node = () => 24 + data.readUInt16LE(page + 24 + 2 * random.below(tableBytes / 2))
      const at =
        page + (kind === 8 || random.below(3) === 0 ? random.below(24 + tableBytes) : node() + random.below(21))
      const mask = 1 << random.below(8)
      flip(file, at, mask)
      try {
        const engine = await openReadOnly(path)
        onTestFinished(() => engine.close())
        expect(check(engine, model, random)).toBeLessThanOrEqual(1)
      } catch (cause) {
        if (!(cause instanceof DamagedStoreError)) throw new Error(`mask ${mask} at ${at}, kind ${kind}`, { cause })
      }
      writeFileSync(file, data)
    }
  })

  test('loses no record with a branch', async () => {
    const { path, model, files } = copyOf('lmdb')
    const file = files(/data/)[0]!
    const data = readFileSync(file)
    let found = 0
    for (const page of pagesOf(data, 1)) {
      overwrite(file, page, Buffer.alloc(PAGE_BYTES))
      const engine = await openReadOnly(path)
      found += engine.damage!.found.length
      expect(check(engine, model, seededRandom(page))).toBe(0)
      await engine.close()
      writeFileSync(file, data)
    }
    expect(found).toBeGreaterThan(3)
  })

  test.each([
    ['the prefix of its key', -1],
    ['the first byte of its key', 0],
    ['the last byte of its key', 12],
    ['its value', 20],
  ])('names a record with a flipped bit in %s, which can then be overwritten', async (_, offset) => {
    const { model, open, write, files } = copyOf('lmdb')
    const engine = await open(false)
    const key = keyOf('retain', 250)
    const put = (value: string) => write(engine, batchOf('retain', [{ type: 'put', key, value: Buffer.from(value) }]))
    await put('the damaged value')
    const old = engine.cursor('inbox', {})
    const file = files(/data/)[0]!
    flip(file, readFileSync(file).indexOf('the damaged value') - 4 - key.length + offset, 2)
    expect(damageIn(() => engine.get('retain', key))).toMatchObject({ family: 'retain', key })
    expect(check(engine, model, seededRandom(1))).toBe(1)
    await put('new')
    expect(check(engine, model, seededRandom(1))).toBe(0)
    expect(damageIn(() => [...rowsOf(engine.cursor('retain', {}))])).toBeNull()
    expect(engine.damage.found).toHaveLength(1)
    expect([...rowsOf(old)]).toHaveLength([...rowsOf(model.cursor('inbox', {}))].length)
  })

  test.each([
    ['a zeroed meta page', /data/, (file: string) => overwrite(file, 0, Buffer.alloc(2 * PAGE_BYTES))],
    ['a deleted file', /data/, (file: string) => rmSync(file)],
    ['a truncated lock file', /lock/, (file: string) => truncateSync(file, 0)],
  ])('survives %s while it is open', async (_, pattern, damage) => {
    const { model, open, write, files } = copyOf('lmdb')
    const engine = await open()
    await write(engine, someBatch(seededRandom(1), 'retain', 10))
    damage(files(pattern)[0]!)
    await write(engine, someBatch(seededRandom(2), 'retain', 10))
    expect(engine.damage.found).toMatchObject([{ family: null }])
    await engine.close()
    expect(check(await open(), model, seededRandom(1))).toBe(0)
  })

  test('neither reads nor writes a file that was rolled back while it is open', async () => {
    const { open, write, files } = copyOf('lmdb')
    const engine = await open()
    const old = readFileSync(files(/data/)[0]!)
    await write(engine, someBatch(seededRandom(1), 'retain', 10))
    overwrite(files(/data/)[0]!, 0, old)
    expect(damageIn(() => engine.get('retain', keyOf('retain', 1)))?.reason).toContain('rolled back')
    await expect(engine.write(batchOf('retain', []))).rejects.toMatchObject({ kind: 'lost-writes' })
  })
})

describe('rocksdb', () => {
  /** Returns the latest table of `retain`, which hides older versions of its records. */
  async function tableOf(path: string): Promise<string> {
    const manifest = new Manifest(join(path, 'rocksdb'))
    await manifest.refresh()
    return join(path, 'rocksdb', fileName(Math.max(...manifest.filesOf('retain').keys()), 'sst'))
  }
  const filler = (n: number) =>
    batchOf('retain', [{ type: 'put', key: keyOf('retain', n % 20), value: Buffer.alloc(50_000, n) }])

  const corrected = expect.objectContaining({ family: null, reason: expect.stringContaining('was corrected') })

  test.each<[string, (engine: Engine) => unknown]>([
    ['a scan', (engine) => [...rowsOf(engine.cursor('retain', {}, STRICT))]],
    [
      'a point read',
      (engine) => Array.from({ length: KEYS.retain }, (_, n) => engine.get('retain', keyOf('retain', n))),
    ],
  ])('corrects a flipped bit that %s meets', async (_, read) => {
    const { path, model, open } = copyOf('rocksdb')
    const table = await tableOf(path)
    const intact = readFileSync(table)
    flip(table, 100)
    const engine = await open()
    read(engine)
    expect(engine.damage.found).toEqual([corrected])
    expect(readFileSync(table).equals(intact)).toBe(true)
    expect(check(engine, model, seededRandom(1))).toBe(0)
  })

  test('loses nothing to a flipped bit that a compaction meets first', async () => {
    const { path, model, open, write } = copyOf('rocksdb')
    const table = await tableOf(path)
    flip(table, statSync(table).size >> 1)
    const engine = await open()
    for (let n = 0; existsSync(table); n++) await write(engine, filler(n))
    expect(check(engine, model, seededRandom(1))).toBe(0)
    expect(engine.damage.found).toContainEqual(corrected)
  })

  test('stays writable when a compaction meets a damaged block, and shows no older version', async () => {
    const { path, model, open, write } = copyOf('rocksdb')
    const table = await tableOf(path)
    flip(table, statSync(table).size >> 1, TWO_BITS)
    const engine = await open()
    const lost = check(engine, model, seededRandom(1))
    expect(lost).toBeGreaterThan(0)
    const reader = setInterval(() => engine.get('inbox', keyOf('inbox', 1), VERIFY), 1)
    for (let n = 0; existsSync(table); n += 40)
      await Promise.all([n, n + 20].map((each) => write(engine, filler(each))))
    clearInterval(reader)
    expect(check(engine, model, seededRandom(1))).toBe(lost)
    await engine.close()
    // A crash between the two renames leaves this state.
    for (const name of ['next', 'old']) mkdirSync(join(path, 'mending', name), { recursive: true })
    renameSync(join(path, 'rocksdb'), join(path, 'mending/next/rocksdb'))
    expect(check(await open(), model, seededRandom(1))).toBe(lost)
    expect(existsSync(join(path, 'mending'))).toBe(false)
  })

  test.each(['meta', 'default'])(
    'restarts with a damaged table of %s until a compaction removes it',
    async (family) => {
      const { path, model, open, write } = copyOf('rocksdb')
      const manifest = new Manifest(join(path, 'rocksdb'))
      await manifest.refresh()
      const table = join(path, 'rocksdb', fileName(Math.min(...manifest.filesOf(family).keys()), 'sst'))
      flip(table, 12, TWO_BITS)
      const random = seededRandom(1)
      // Each start adds a table.
      while (existsSync(table)) {
        const engine = await open()
        for (const _ of [1, 2]) await write(engine, someBatch(random, 'meta', 30))
        await engine.close()
      }
      expect(check(await open(), model, random)).toBeLessThanOrEqual(12)
    },
  )

  test('makes no mended copy from a MANIFEST whose last record is damaged', async () => {
    const { path, files } = copyOf('rocksdb')
    const copy = () => linkWithout(join(path, 'rocksdb'), join(path, 'copy'), [])
    expect(await copy()).toEqual([])
    truncateSync(files(/MANIFEST/)[0]!, statSync(files(/MANIFEST/)[0]!).size - 1)
    await expect(copy()).rejects.toThrow('the MANIFEST is damaged')
  })

  test('fails such a write as damage unless it is tolerant', async () => {
    const { path, open } = copyOf('rocksdb')
    flip(await tableOf(path), 100)
    const engine = await open(false)
    expect(damageIn(() => [...rowsOf(engine.cursor('retain', {}, STRICT))])).toMatchObject({ family: 'retain' })
    const writeOn = async () => {
      for (let n = 0; ; n++) await engine.write(filler(n))
    }
    await expect(writeOn()).rejects.toBeInstanceOf(DamagedStoreError)
  })

  const HARMS: [string, RegExp, (file: string) => void][] = [
    ['half a MANIFEST', /MANIFEST/, (file) => truncateSync(file, statSync(file).size >> 1)],
    ['a deleted CURRENT', /CURRENT/, (file) => rmSync(file)],
    ['a deleted table', /sst/, (file) => rmSync(file)],
    ['a truncated table', /sst/, (file) => truncateSync(file, 100)],
    ['a flipped bit in the log', /log$/, (file) => flip(file, 30)],
    ['a deleted log', /log$/, (file) => rmSync(file)],
  ]

  test.each(HARMS)('refuses %s, and changes no file', async (_, pattern, damage) => {
    const { open, files } = copyOf('rocksdb')
    damage(files(pattern)[0]!)
    const contents = () => files(/./).map((file) => `${file} ${readFileSync(file, 'latin1')}`)
    const before = contents()
    await expect(open()).rejects.toBeInstanceOf(DamagedStoreError)
    expect(contents()).toEqual(before)
  })

  test.each([true, false])('refuses a MANIFEST without its last byte, with a marker: %s', async (hasMarker) => {
    const { open, write, files } = copyOf('rocksdb')
    for (const writes of [[{ type: 'put' as const, key: keyOf('stream', 1), value: Buffer.of(1) }], []]) {
      const engine = await open()
      await write(engine, batchOf('stream', writes))
      await engine.close()
    }
    if (!hasMarker) rmSync(files(/lengths/)[0]!)
    truncateSync(files(/MANIFEST/)[0]!, statSync(files(/MANIFEST/)[0]!).size - 1)
    await expect(open()).rejects.toMatchObject({ kind: 'unreadable' })
  })

  test.each<(typeof HARMS)[number]>([...HARMS, ['a flipped bit in a cached block', /sst/, (file) => flip(file, 30)]])(
    'finds %s while it is open',
    async (_, pattern, damage) => {
      const { path, open, write, files } = copyOf('rocksdb')
      const table = await tableOf(path)
      const engine = await open()
      for (const seed of [1, 2]) await write(engine, someBatch(seededRandom(seed), 'meta', 10))
      expect(await verifyFiles(engine)).toEqual([])
      damage(pattern.test(table) ? table : files(pattern).at(-1)!)
      expect(await verifyFiles(engine)).toMatchObject([{ family: null }])
    },
  )
})
