import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type CursorSource, RocksCursor } from '../../../../src/kv/engine/rocksdb/cursor.ts'

const keyOf = (n: number) => Buffer.of(n >> 8, n & 255)
const numberOf = (key: Uint8Array) => (key[0]! << 8) | key[1]!

/** A cursor over ascending numbers, on an iterator that counts its work. */
function cursorOver(numbers: readonly number[]) {
  const work = { seeks: 0, rows: 0 }
  let at = 0
  const binding = {
    iterator_init: () => ({}),
    iterator_seek(_iterator: unknown, key: Uint8Array) {
      work.seeks++
      at = numbers.findLastIndex((n) => n < numberOf(key)) + 1
    },
    iterator_nextv_sync(_iterator: unknown, count: number) {
      const read = numbers.slice(at, at + count)
      at += read.length
      work.rows += read.length
      return { rows: read.flatMap((n) => [keyOf(n), keyOf(n)]), finished: read.length < count }
    },
  }
  const source = { binding, resolve: (_key: Uint8Array, value: Uint8Array) => value } as unknown as CursorSource
  return { cursor: new RocksCursor(source, {}, () => {}), work }
}

/** Reads the first three rows of 200 groups and skips the others, as a listing of sessions does. */
function workOfScan(groupRows: number) {
  const { cursor, work } = cursorOver(Array.from({ length: 200 * groupRows }, (_, i) => i))
  for (let start = 0; cursor.seek(keyOf(start)); start += groupRows) {
    expect(numberOf(cursor.value)).toBe(start)
    cursor.next()
    cursor.next()
  }
  return work
}

test('a scan that skips small groups of keys uses the rows that it has read ahead', () => {
  const { seeks, rows } = workOfScan(7)
  expect(seeks).toBeLessThan(200 / 5)
  expect(rows).toBeLessThanOrEqual(200 * 7)
})

test('a scan that skips large groups reads only their first rows', () => {
  expect(workOfScan(100)).toEqual({ seeks: 201, rows: 200 * 10 })
})

test('seeks and steps in any order find the same keys as a sorted list', async () => {
  const numbers = Array.from({ length: 100 }, (_, i) => 3 * i + 1)
  await fc.assert(
    fc.property(fc.array(fc.option(fc.integer({ min: -6, max: 40 }), { freq: 2 }), { minLength: 20 }), (moves) => {
      const { cursor } = cursorOver(numbers)
      let current: number | undefined = -1
      for (const distance of moves) {
        if (distance === null && current === undefined) continue
        const target: number = Math.max(0, (current ?? 0) + (distance ?? 1))
        const isFound = distance === null ? cursor.next() : cursor.seek(keyOf(target))
        current = numbers.find((n) => n >= target)
        expect(isFound ? [numberOf(cursor.key), numberOf(cursor.value)] : null).toEqual(
          current === undefined ? null : [current, current],
        )
      }
    }),
  )
})
