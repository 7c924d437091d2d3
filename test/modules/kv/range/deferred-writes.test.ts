import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Cursor, Write } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../../../src/kv/range/boundary.ts'
import { DeferredWrites } from '../../../../src/kv/range/deferred-writes.ts'
import { PendingWritesReader } from '../../../../src/kv/range/pending-writes-reader.ts'
import { bytes, collidingKeys, text } from '../toy.ts'

const put = (key: Uint8Array, value: string): Write => ({ type: 'put', key, value: bytes(value) })
const create = (key: Uint8Array, value: string): Write => ({ type: 'put', key, value: bytes(value), shortLived: true })
const remove = (key: Uint8Array): Write => ({ type: 'delete', key })
const [a, b] = [bytes('a'), bytes('b')]

function setup() {
  const engine = new MemoryEngine()
  const pending = new PendingWritesReader(engineReader(engine, 'inbox'))
  const deferred = new DeferredWrites(pending)
  deferred.start()
  return { engine, pending, deferred }
}

function list(cursor: Cursor): string[][] {
  const rows = []
  while (cursor.next()) rows.push([text(cursor.key), text(cursor.value)])
  cursor.close()
  return rows
}

test.each([
  ['a key that is created and deleted is not written', [create(a, '1'), put(a, '2'), remove(a)], []],
  ['only the last value is written', [create(a, '1'), put(a, '2')], [put(a, '2')]],
  ['a key that may be stored is deleted', [put(a, '1'), remove(a)], [remove(a)]],
  ['a stored key stays deleted when it is created again', [remove(a), create(a, '1'), remove(a)], [remove(a)]],
])('%s', (_, writes, expected) => {
  const { deferred } = setup()
  for (const [i, write] of writes.entries()) expect(deferred.add(i + 1, [write], [put(b, String(i + 1))])).toBe(true)
  deferred.stop()
  const index = writes.length
  expect(deferred.takeCheckpoint()).toEqual({ index, writes: expected, metaWrites: [put(b, String(index))] })
  expect(deferred.takeCheckpoint()).toBeNull()
})

test('two keys with the same hash are kept apart', () => {
  for (const [kept, gone] of [collidingKeys(), collidingKeys().reverse()]) {
    for (const writes of [
      [create(kept!, '1'), create(gone!, '2')],
      [create(gone!, '2'), create(kept!, '1')],
    ]) {
      const { deferred } = setup()
      deferred.add(1, [...writes, remove(gone!)], [])
      expect(deferred.getMany([kept!, gone!])).toEqual([bytes('1'), undefined])
    }
  }
})

test('an entry that deletes a key range is not deferred, not even in part', () => {
  const { deferred } = setup()
  expect(deferred.add(1, [put(a, '1'), { type: 'deleteRange', start: b, end: bytes('c') }], [])).toBe(false)
  expect(deferred.size).toBe(0)
})

test('many cursors end the deferring, and still see the writes', () => {
  const { deferred } = setup()
  deferred.add(1, [create(a, '1')], [])
  expect(list(deferred.cursor())).toEqual([['a', '1']])
  expect(deferred.active).toBe(true)
  for (let n = 0; n < 20; n++) expect(list(deferred.cursor())).toEqual([['a', '1']])
  expect(deferred.active).toBe(false)
  expect(deferred.takeCheckpoint()?.writes).toEqual([create(a, '1')])
})

test.each([1, 2, 3, 4, 5])('reads and checkpoints agree with a map, seed %i', async (seed) => {
  const random = seededRandom(seed)
  const { engine, pending, deferred } = setup()
  const model = new Map<string, string>()
  const names = Array.from({ length: 200 }, (_, i) => `k${String(i).padStart(3, '0')}`)
  const rows = (from = '') => [...model].filter(([key]) => key >= from).sort()
  for (let index = 1; index <= 2_000; index++) {
    const name = names[random.below(names.length)]!
    const key = bytes(name)
    const write = random.below(2) === 0 ? remove(key) : (model.has(name) ? put : create)(key, String(index))
    expect(deferred.add(index, [write], [])).toBe(true)
    if (write.type === 'put') model.set(name, String(index))
    else model.delete(name)
    const read = [name, names[random.below(names.length)]!, names[random.below(names.length)]!]
    const expected = read.map((each) => model.get(each))
    expect(read.map((each) => deferred.get(bytes(each))).map((value) => value && text(value))).toEqual(expected)
    expect(deferred.getMany(read.map(bytes)).map((value) => value && text(value))).toEqual(expected)
    if (random.below(30) === 0) expect(list(deferred.cursor({ start: key }))).toEqual(rows(name))
    if (deferred.active && random.below(300) > 0) continue
    deferred.stop()
    const { writes } = deferred.takeCheckpoint()!
    expect(list(deferred.cursor())).toEqual(rows())
    await engine.write({ writes: writes.map((each) => ({ family: 'inbox', write: each })), sync: true })
    pending.persisted(index)
    expect(list(engine.cursor('inbox', {}))).toEqual(rows())
    deferred.start()
  }
})
