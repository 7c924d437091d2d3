/** A filled store, ways to damage its files, and a checker that compares an engine with a model. */
import { closeSync, openSync, readFileSync, rmSync, truncateSync, writeSync } from 'node:fs'
import { expect } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { keyAfter, within } from '../../../../src/kv/engine/bytes.ts'
import { type Damage, DamageError, type ReadOptions, STRICT } from '../../../../src/kv/engine/damage.ts'
import type { Batch, Bounds, Engine, Family, Write } from '../../../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../../../src/kv/engine/lmdb/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { RocksEngine } from '../../../../src/kv/engine/rocksdb/engine.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { SMALL } from './disk-engine.ts'

export type Kind = 'lmdb' | 'rocksdb'
export const USED = ['inbox', 'retain', 'meta'] as const
export const PAGE_BYTES = 4_096
export const KEYS = { inbox: 500, retain: 500, meta: 12 }
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1')

export function openEngine(kind: Kind, path: string, tolerant = true): Promise<LmdbEngine | RocksEngine> {
  return kind === 'lmdb' ? LmdbEngine.open({ path, tolerant }) : RocksEngine.open({ path, tolerant, tuning: SMALL })
}

/** The keys of `inbox` are long enough for a tree of three levels, and a few are longer than LMDB allows. */
export function keyOf(family: Family, n: number): Buffer {
  const suffix = family !== 'inbox' ? 0 : n % 97 === 0 ? 2_500 : 150
  return Buffer.from(`${family}/${String(n).padStart(5, '0')}/${'k'.repeat(suffix)}`)
}

export function batchOf(family: Family, writes: Write[]): Batch {
  return { writes: writes.map((write) => ({ family, write })), sync: true }
}

export function someBatch(random: Random, family: (typeof USED)[number], count: number): Batch {
  const shared = Buffer.alloc(3_000, `shared ${random.below(1e9)}`)
  const someWrite = (index: number): Write => {
    const n = random.below(KEYS[family])
    const key = keyOf(family, n)
    if (index < 8 && family === 'inbox') return { type: 'put', key, value: shared }
    const choice = random.below(100)
    if (choice === 0) return { type: 'deleteRange', start: key, end: keyOf(family, n + random.below(20)) }
    if (choice < 15) return { type: 'delete', key }
    return { type: 'put', key, value: Buffer.alloc(choice < 16 ? 9_000 : random.below(200), `${random.below(1e9)} `) }
  }
  return batchOf(
    family,
    Array.from({ length: count }, (_, index) => someWrite(index)),
  )
}

/** Leaves old versions of records on disk: in LMDB's free pages, and in two of RocksDB's tables and its log. */
export async function fill(kind: Kind, path: string): Promise<MemoryEngine> {
  const random = seededRandom(1)
  const model = new MemoryEngine()
  for (const count of [300, 60, 10]) {
    const engine = await openEngine(kind, path)
    for (const family of [...USED, ...USED, ...USED]) {
      const batch = someBatch(random, family, count)
      await Promise.all([engine.write(batch), model.write(batch)])
    }
    await engine.close()
  }
  return model
}

export function overwrite(file: string, at: number, bytes: Uint8Array): void {
  const descriptor = openSync(file, 'r+')
  writeSync(descriptor, bytes, 0, bytes.length, at)
  closeSync(descriptor)
}

/** Damages a file in place, and describes what it did. Half of the flips hit the start of a page, where headers are. */
export function harm(random: Random, file: string): string {
  const data = readFileSync(file)
  const choice = random.below(20)
  let at = random.below(Math.max(1, data.length))
  const page = at - (at % PAGE_BYTES)
  if (choice === 0 || data.length === 0) {
    rmSync(file)
    return 'deleted'
  }
  if (choice === 1) {
    truncateSync(file, at)
    return `cut at ${at}`
  }
  if (choice < 6) {
    overwrite(file, page, Buffer.alloc(Math.min(PAGE_BYTES, data.length - page)))
    return `zeroed at ${page}`
  }
  if (choice < 13) at = Math.min(data.length - 1, page + random.below(40))
  const bit = random.below(8)
  overwrite(file, at, Buffer.of(data[at]! ^ (1 << bit)))
  return `flipped bit ${bit} at ${at}`
}

/**
 * Checks that each read is right, or names damage that covers the keys for which it is not. Returns the number of records
 * that a tolerant scan misses.
 */
export function check(engine: Engine, model: Engine, random: Random): number {
  let lost = 0
  for (const family of USED) {
    const some = () => keyOf(family, random.below(KEYS[family]))
    const readable = new Set<string>()
    for (let round = 0; round < 6; round++) {
      const [start, end] = [some(), some()].sort(Buffer.compare)
      checkScan(engine, model, family, { start, end })
    }
    for (let n = 0; n < KEYS[family]; n++) {
      const key = keyOf(family, n)
      const read = (from: Engine) => [from.get(family, key, STRICT)].map((value) => value && text(value))[0]
      const damage = damageIn(() => {
        const found = read(engine)
        if (found !== read(model)) expect.fail(`${family} ${n} is ${found === undefined ? 'absent' : 'wrong'}`)
        if (found !== undefined) readable.add(text(key))
      })
      if (damage !== null && !covers(damage, family, key)) expect.fail(`the damage does not cover ${family} ${n}`)
    }
    const missed = checkScan(engine, model, family, {})
    expect(missed.filter((key) => readable.has(key))).toEqual([])
    lost += missed.length
  }
  return lost
}

/** Returns the keys that a tolerant scan misses. */
function checkScan(engine: Engine, model: Engine, family: Family, bounds: Bounds): string[] {
  const scan = (from: Engine, options?: ReadOptions, rows: [string, string][] = []) => {
    for (const { key, value } of rowsOf(from.cursor(family, bounds, options))) rows.push([text(key), text(value)])
    return rows
  }
  const same = (a: unknown[], b: unknown[]) => a.join() === b.join()
  const expected = scan(model)
  const strict: [string, string][] = []
  const isComplete = damageIn(() => scan(engine, STRICT, strict)) === null
  if (!same(strict, isComplete ? expected : expected.slice(0, strict.length)))
    expect.fail(`a scan of ${family} is wrong`)

  const skipped: Damage[] = []
  const rows = scan(engine, { onSkip: (damage) => skipped.push(damage) })
  const found = new Map(rows)
  if (
    !same(
      rows,
      expected.filter(([key]) => found.has(key)),
    )
  )
    expect.fail(`a tolerant scan of ${family} is wrong`)
  const missed = expected.map(([key]) => key).filter((key) => !found.has(key))
  expect(missed.filter((key) => !skipped.some((each) => covers(each, family, Buffer.from(key, 'latin1'))))).toEqual([])

  for (const [options, wanted] of [
    [STRICT, expected],
    [{ onSkip: () => {} }, rows],
  ] as const) {
    const cursor = engine.cursor(family, bounds, options)
    damageIn(() => expect(cursor.seekBefore() ? text(cursor.key) : undefined).toBe(wanted.at(-1)?.[0]))
    cursor.close()
  }
  return missed
}

/** Returns the write that ends a damage. */
export function erasureOf({ key, start, end }: Damage): Write {
  if (key !== undefined) return { type: 'delete', key }
  return { type: 'deleteRange', start: start ?? Buffer.alloc(0), end: end ?? keyAfter(Buffer.alloc(8, 0xff)) }
}

export function damageIn(read: () => unknown): Damage | null {
  try {
    read()
    return null
  } catch (error) {
    if (error instanceof DamageError) return error.damage
    throw error
  }
}

function covers(damage: Damage, family: Family, key: Uint8Array): boolean {
  return damage.family === family && within(key, damage)
}
