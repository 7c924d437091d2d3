import { expect, test } from 'vitest'
import type { Write } from '../../../../src/kv/engine/engine.ts'
import { engineContract } from './contract.ts'
import { OpeningEngine } from './disk-engine.ts'
import { oldCursors } from './old-cursors.ts'

engineContract('rocksdb', () => new OpeningEngine())
oldCursors('rocksdb', () => new OpeningEngine())

// A search of all earlier writes for each deleteRange would time out.
test('a group with 100,000 deleteRanges removes the keys that were put before each, and no later one', async () => {
  const engine = new OpeningEngine()
  const count = 100_000
  const keyOf = (i: number, last: string) => Buffer.from(`${String(i).padStart(6, '0')}${last}`)
  const writes = Array.from({ length: count }, (_, i): Write[] => [
    { type: 'put', key: keyOf(i, 'b'), value: Buffer.alloc(1) },
    { type: 'deleteRange', start: keyOf(i, 'a'), end: keyOf(i, 'z') },
    { type: 'put', key: keyOf(i, 'c'), value: Buffer.alloc(1) },
  ]).flat()
  await engine.write({ writes: writes.map((write) => ({ family: 'dist', write })), sync: true })
  const cursor = engine.cursor('dist', {})
  let endings = ''
  while (cursor.next()) endings += String.fromCharCode(cursor.key.at(-1)!)
  cursor.close()
  await engine.close()
  expect(endings).toBe('c'.repeat(count))
})
