import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Bounds, Write } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../../../src/kv/range/boundary.ts'
import type { Reader } from '../../../../src/kv/range/coprocessor.ts'
import { HeadCachedReader } from '../../../../src/kv/range/head-cached-reader.ts'
import { text } from '../toy.ts'

const key = (text: string) => Buffer.from(text)
const INDEX = { start: key('t'), end: key('u') }

/** Creates a reader over an engine that records the start key of each cursor. */
function setup() {
  const engine = new MemoryEngine()
  const below = engineReader(engine, 'inbox')
  const starts: string[] = []
  const watched: Reader = {
    get: below.get,
    cursor: (bounds: Bounds = {}) => {
      starts.push(text(bounds.start!))
      return below.cursor(bounds)
    },
  }
  const reader = new HeadCachedReader(watched)
  const write = async (...writes: Write[]) => {
    await engine.write({ writes: writes.map((each) => ({ family: 'inbox', write: each })), sync: false })
    reader.wrote(writes)
  }
  const first = ({ start, end }: Bounds = INDEX, of: Reader = reader) => {
    const cursor = of.cursor({ start: start && Buffer.from(start), end })
    const found = cursor.next() ? text(cursor.key) : null
    cursor.close()
    return found
  }
  return { write, first, starts, reader, below }
}
const put = (text: string, value = ''): Write => ({ type: 'put', key: key(text), value: key(value) })
const drop = (text: string): Write => ({ type: 'delete', key: key(text) })

test('resumes at the cached head, skipping deleted keys, and opens a cursor only when necessary', async () => {
  const { write, first, starts } = setup()
  await write(put('t1'), put('t2'), put('t3'), put('x'))
  expect(first()).toBe('t1')
  await write(drop('t1'), drop('t2'))
  expect([first(), first()]).toEqual(['t3', 't3'])
  await write(drop('t3'))
  expect([first(), first()]).toEqual([null, null])
  expect(starts).toEqual(['t', 't1', 't3'])
})

test('sees keys written before the head, and handles other bounds', async () => {
  const { write, first } = setup()
  await write(put('t5'), put('v1'))
  expect([first(), first({ start: key('v'), end: key('w') })]).toEqual(['t5', 'v1'])
  await write(put('t3'), put('t4'), put('a'))
  expect([first(), first({ start: key('t4'), end: key('u') })]).toEqual(['t3', 't4'])
  // A cursor that ends before the first key must not hide that key from later cursors.
  expect([first({ start: key('t'), end: key('t2') }), first()]).toEqual([null, 't3'])
})

test('iterates on from a cached head, and reads its value', async () => {
  const { write, first, starts, reader } = setup()
  await write(put('t1', 'one'), put('t2', 'two'), put('t4', 'four'))
  expect(first()).toBe('t1')
  const cursor = reader.cursor(INDEX)
  expect([cursor.valid, cursor.next(), cursor.valid, text(cursor.key)]).toEqual([false, true, true, 't1'])
  expect(starts).toHaveLength(1)
  expect([text(cursor.value), text(cursor.key)]).toEqual(['one', 't1'])
  expect([cursor.next(), text(cursor.key), cursor.seek(key('t3')), text(cursor.key)]).toEqual([true, 't2', true, 't4'])
  expect([cursor.seekBefore(), text(cursor.key), cursor.next(), cursor.valid]).toEqual([true, 't4', false, false])
  cursor.close()
})

test('invalidates a head that a range deletion may have covered', async () => {
  const { write, first } = setup()
  await write(put('t1'), put('t3'))
  expect(first()).toBe('t1')
  await write({ type: 'deleteRange', start: key('a'), end: key('t2') })
  expect(first()).toBe('t3')
})

test('matches a plain reader for random writes and reads', async () => {
  const random = seededRandom(7)
  const letter = () => String.fromCharCode(97 + random.below(26))
  const { write, reader, below } = setup()
  const firstTwo = (of: Reader, bounds: Bounds) => {
    const cursor = of.cursor(bounds)
    const found: string[] = []
    while (found.length < 4 && cursor.next()) found.push(text(cursor.key), text(cursor.value))
    cursor.close()
    return found
  }
  for (let i = 0; i < 3_000; i++) {
    const name = `t${letter()}${letter()}`
    await write(random.below(10) < 4 ? put(name, String(i)) : drop(name))
    const bounds = {
      start: key(random.below(10) < 9 ? 't' : 'tm'),
      end: random.below(2) === 0 ? key('u') : key(`t${letter()}`),
    }
    expect(firstTwo(reader, bounds)).toEqual(firstTwo(below, bounds))
  }
})
