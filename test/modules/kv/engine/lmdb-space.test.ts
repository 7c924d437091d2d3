/** What happens to deleted data in LMDB: background deletion, erasure from the file, and the file's size. */
import { cpSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { type Engine, FAMILIES, type Write } from '../../../../src/kv/engine/engine.ts'
import { DELETIONS_KEY } from '../../../../src/kv/engine/lmdb/deletions.ts'
import { LmdbEngine, type LmdbOptions } from '../../../../src/kv/engine/lmdb/engine.ts'
import { openEnvironment } from '../../../../src/kv/engine/lmdb/environment.ts'
import { FreeSpace } from '../../../../src/kv/engine/lmdb/free-space.ts'
import { SCRUB_DUE_KEY } from '../../../../src/kv/engine/lmdb/scrubber.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { fewerInCi, RUNS_LONG_TESTS } from '../../../suite/long.ts'
import { until } from '../../../support/wait.ts'
import { MEMORY, newDirectory } from './disk-engine.ts'

const MIB = 1024 * 1024
const keyOf = (n: number) => Buffer.from(String(n).padStart(8, '0'))
const dataOf = (path: string) => join(path, 'lmdb', 'data.mdb')
const put = (n: number, value: Uint8Array): Write => ({ type: 'put', key: keyOf(n), value })
/** A deleteRange in the stream family also requests erasure. */
const deleteRange = (from: number, to: number): Write => ({ type: 'deleteRange', start: keyOf(from), end: keyOf(to) })
const puts = (count: number, value: Uint8Array) => Array.from({ length: count }, (_, n) => put(n, value))

function write(engine: Engine, writes: Write[]): Promise<void> {
  return engine.write({ writes: writes.map((each) => ({ family: 'stream', write: each })), sync: true })
}

/** Opens an engine, and a view of what its file really holds. */
async function open(path: string, options: Partial<LmdbOptions> = {}) {
  const engine = await LmdbEngine.open({ path, scrubDelayMs: 0, ...options })
  const { environment, internal } = openEnvironment(join(path, 'lmdb'), { mapBytes: MIB, families: FAMILIES })
  let closing: Promise<void> | undefined
  const close = () => (closing ??= environment.close().then(() => engine.close()))
  onTestFinished(close)
  const has = (key: Buffer) => {
    environment.resetReadTxn()
    const exists = internal.doesExist(key)
    environment.resetReadTxn()
    return exists
  }
  const settled = () => until(() => expect(has(DELETIONS_KEY) || has(SCRUB_DUE_KEY)).toBe(false))
  return { engine, has, settled, close }
}

function rowsOf(engine: Engine): string[] {
  const cursor = engine.cursor('stream', {})
  const rows: string[] = []
  while (cursor.next()) rows.push(`${Buffer.from(cursor.key)} ${Buffer.from(cursor.value.subarray(0, 16))}`)
  cursor.close()
  return rows
}

describe('a large deleteRange', { tags: 'long' }, () => {
  const OLD = Buffer.from('old')

  test('is complete for readers at once, and continues in the background after a restart', async () => {
    const path = newDirectory(MEMORY)
    const first = await open(path)
    // The storage thread finishes the deletion unobserved if this thread is stalled for a fraction of a second.
    const fillAndDelete = async () => {
      await write(first.engine, puts(100_000, OLD))
      await write(first.engine, [deleteRange(1, 99_999), put(70_000, Buffer.from('new'))])
      return first.has(DELETIONS_KEY)
    }
    await until(async () => expect(await fillAndDelete()).toBe(true))
    const expected = ['00000000 old', '00070000 new', '00099999 old']
    expect(rowsOf(first.engine)).toEqual(expected)
    await first.close()

    const { engine, settled } = await open(path)
    expect([engine.get('stream', keyOf(99_998)), rowsOf(engine)]).toEqual([undefined, expected])
    await settled()
    expect(rowsOf(engine)).toEqual(expected)
  })

  test('behaves as in the memory engine, among other writes', async () => {
    const random = seededRandom(1)
    const { engine, has, settled } = await open(newDirectory(MEMORY))
    const model = new MemoryEngine()
    const both = (writes: Write[]) => Promise.all([write(engine, writes), write(model, writes)])
    const some = () => random.below(40_000)
    const probe = (each: Engine, keys: Buffer[]) => {
      const cursor = each.cursor('stream', { start: keys[0], end: keys[1] })
      const at = (valid: boolean) => valid && `${Buffer.from(cursor.key)} ${Buffer.from(cursor.value)}`
      const seen = keys.flatMap((key) => [at(cursor.seek(key)), at(cursor.next()), at(cursor.seekBefore(key))])
      cursor.close()
      return [...seen, ...keys.map((key) => each.get('stream', key)?.length)]
    }
    let pendingRounds = 0
    for (let round = 0; round < 24; round++) {
      if (round % 8 === 0) await both(puts(40_000, OLD))
      const ranges = [deleteRange(some(), some()), deleteRange(random.below(5_000), some())]
      await both([...ranges, ...Array.from({ length: 100 }, () => put(some(), Buffer.from(`round ${round}`)))])
      if (has(DELETIONS_KEY)) pendingRounds++
      const keys = [random.below(10_000), 30_000 + random.below(10_000), ...Array.from({ length: 30 }, some)].map(keyOf)
      expect(probe(engine, keys)).toEqual(probe(model, keys))
    }
    expect(pendingRounds).toBeGreaterThan(0)
    await settled()
    expect(rowsOf(engine)).toEqual(rowsOf(model))
  })
})

describe('erasure', () => {
  const SECRET = 'secret payload'
  const hasSecret = (path: string) => readFileSync(dataOf(path)).includes(SECRET)

  /** Returns a value that repeats its own marker, of a size that is stored in a leaf or on pages of its own. */
  function markedValue(random: Random, id: number): Buffer {
    const bytes = 16 + random.below([100, 1_500, 30_000][random.below(3)]!)
    return Buffer.alloc(bytes, `<marker${String(id).padStart(8, '0')}>`)
  }

  test.each(fewerInCi([1, 2]))(
    'leaves exactly the live values in the file, across writes and restarts, seed %i',
    async (seed) => {
      const random = seededRandom(seed)
      const path = newDirectory(MEMORY)
      let { engine, settled, close } = await open(path)
      const model = new MemoryEngine()
      let id = 0
      const someWrite = (): Write => {
        const n = random.below(4_000)
        return random.below(3) === 0 ? { type: 'delete', key: keyOf(n) } : put(n, markedValue(random, id++))
      }
      for (let round = 0; round < (RUNS_LONG_TESTS ? 4 : 2); round++) {
        for (let batch = 0; batch < 40; batch++) {
          const from = random.below(4_000)
          const writes = Array.from({ length: 100 }, someWrite)
          // The second value takes the pages of the first.
          writes.push(put(from + 99, Buffer.alloc(30_000, markedValue(random, id++))))
          writes.push(put(from + 99, Buffer.alloc(9_000, markedValue(random, id++))), deleteRange(from, from + 20))
          if (batch === 39 && round % 2 === 1) writes.push(deleteRange(100, 3_000))
          await Promise.all([write(engine, writes), write(model, writes)])
          // The restart interrupts a pass, and LMDB then reuses the pages that its file lists as free.
          if (batch === 13 * round) ({ engine, settled, close } = await close().then(() => open(path)))
        }
        await settled()
        // Reading verifies the checksum of every value.
        const rows = rowsOf(engine)
        expect(rows).toEqual(rowsOf(model))
        const live = new Set(rows.map((row) => row.slice(9)))
        const found = new Set(readFileSync(dataOf(path), 'latin1').match(/<marker\d{8}>/g))
        expect([...found].filter((marker) => !live.has(marker))).toEqual([])
        expect(found.size).toBe(live.size)
      }
    },
  )

  test('waits for an open snapshot, which stays intact', { tags: 'long' }, async () => {
    const path = newDirectory(MEMORY)
    const { engine, settled } = await open(path)
    const value = Buffer.alloc(10_000, SECRET)
    await write(engine, puts(100, value))
    const cursor = engine.cursor('stream', {})
    await write(engine, [deleteRange(0, 100)])
    // The scrubber commits once for each step at which it is blocked.
    const { syncs } = engine.stats()
    let writes = 0
    const scrubberCommits = () => write(engine, []).then(() => engine.stats().syncs - syncs - ++writes)
    await until(async () => expect(await scrubberCommits()).toBeGreaterThan(5))
    let intact = 0
    while (cursor.next()) intact += Number(value.equals(cursor.value))
    expect(intact).toBe(100)
    cursor.close()
    await settled()
    expect(hasSecret(path)).toBe(false)
  })

  test('that is due survives a crash, and an ordinary delete requests none', async () => {
    const [path, crashed] = [newDirectory(MEMORY), newDirectory(MEMORY)]
    const { engine, has } = await open(path, { scrubDelayMs: 600_000 })
    await write(engine, puts(100, Buffer.alloc(1_000, SECRET)))
    await write(engine, [{ type: 'delete', key: keyOf(0) }])
    expect(has(SCRUB_DUE_KEY)).toBe(false)
    await write(engine, [deleteRange(0, 100)])
    cpSync(path, crashed, { recursive: true })
    expect(hasSecret(crashed)).toBe(true)
    await (await open(crashed)).settled()
    expect(hasSecret(crashed)).toBe(false)
  })

  test('is not prevented by a damaged page', { tags: 'long' }, async () => {
    const path = newDirectory(MEMORY)
    const first = await open(path)
    await write(first.engine, puts(100, Buffer.alloc(1_000, SECRET)))
    await first.close()
    const data = readFileSync(dataOf(path))
    const leaf = data.indexOf(Buffer.concat([Buffer.of(1), keyOf(50)]), data.indexOf(SECRET))
    const pageBytes = data.readUInt32LE(48)
    data[leaf - (leaf % pageBytes) + 3] = 0x55
    writeFileSync(dataOf(path), data)
    const { engine, settled } = await open(path)
    expect(engine.damage.found).toEqual([{ family: null, reason: expect.stringMatching(/page \d+ is damaged/) }])
    expect(rowsOf(engine)).toHaveLength(100)
    await write(engine, [deleteRange(0, 100)])
    await settled()
    expect(hasSecret(path)).toBe(false)
  })
})

test('a file that is mostly free pages shrinks at the next start', { tags: 'long' }, async () => {
  const path = newDirectory(MEMORY)
  const first = await open(path, { scrubDelayMs: 600_000 })
  await write(first.engine, puts(80, Buffer.alloc(MIB, 'x')))
  await write(first.engine, [deleteRange(2, 80), { type: 'put', key: Buffer.alloc(5_000, 'k'), value: keyOf(1) }])
  const [rows, durable] = [rowsOf(first.engine), first.engine.durable()]
  await first.close()
  expect(statSync(dataOf(path)).size).toBeGreaterThan(80 * MIB)
  // A crash has left the beginning of a copy.
  mkdirSync(join(path, 'lmdb', 'copy'))
  writeFileSync(join(path, 'lmdb', 'copy', 'data.mdb'), 'partial')

  const second = await open(path, { shrink: true })
  expect([rowsOf(second.engine), second.engine.durable()]).toEqual([rows, durable])
  expect(statSync(dataOf(path)).size).toBeLessThan(3 * MIB)
  expect(existsSync(join(path, 'lmdb', 'copy'))).toBe(false)
  await second.settled()
  await second.close()
  expect(rowsOf((await open(path, { shrink: true })).engine)).toEqual(rows)
})

test('on an exhausted file system, only the pages that were freed since the file last grew count as free', {
  tags: 'long',
}, () => {
  const pages = (fileMib: number, freeMib: number) => ({
    familyBytes: [],
    fileBytes: fileMib * MIB,
    freeBytes: freeMib * MIB,
  })
  const space = new FreeSpace(pages(5_000, 2_000))
  const freeMib = (diskFreeMib: number) => space.bytes({ freeBytes: diskFreeMib * MIB, diskBytes: 8_000 * MIB }) / MIB
  expect(freeMib(100)).toBe(2_100)
  space.update(pages(5_100, 2_000))
  expect([freeMib(1_000), freeMib(100)]).toEqual([3_000, 100])
  space.update(pages(5_102, 3_500))
  expect(freeMib(98)).toBe(1_598)
})
