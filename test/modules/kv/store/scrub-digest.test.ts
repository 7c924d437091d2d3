import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { FIRST_KEY } from '../../../../src/kv/engine/bytes.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { engineReader } from '../../../../src/kv/range/boundary.ts'
import type { Reader } from '../../../../src/kv/range/coprocessor.ts'
import type { KeySpan } from '../../../../src/kv/store/scrub/contract.ts'
import { hashSegment } from '../../../../src/kv/store/scrub/digest.ts'
import { RecordingReader } from '../../../../src/kv/store/scrub/verified-query.ts'

function readerOf(keys: readonly number[]): Reader {
  const engine = new MemoryEngine()
  for (const key of keys) {
    const write = { type: 'put', key: Uint8Array.of(key), value: new Uint8Array(key * 101).fill(key) } as const
    engine.apply({ writes: [{ family: 'inbox', write }], sync: false })
  }
  return engineReader(engine, 'inbox')
}

function digestOf(reader: Reader, spans: KeySpan[], recordsMax = 100) {
  return hashSegment(reader.cursor(), { spans, recordsMax, bytesMax: 1e6 }, 0)
}

test('the digest is frozen, because releases compare it', () => {
  const { records, hash, next } = digestOf(readerOf([0, 1, 5, 6, 9]), [{ start: FIRST_KEY }], 4)
  expect([records, [...next!]]).toEqual([4, [6, 0]])
  expect(hash).toMatchInlineSnapshot(`2711374153`)
})

test('a segment that runs out of time equals one with that many records', () => {
  const reader = readerOf(Array.from({ length: 80 }, (_, i) => i))
  const spans = [{ start: FIRST_KEY }]
  const cut = hashSegment(reader.cursor(), { spans, recordsMax: 100, bytesMax: 1e6 }, 0, () => true)
  expect(cut.records).toBeLessThan(80)
  expect(cut).toEqual(digestOf(reader, spans, cut.records))
})

test('a missing or extra key that changes what a query reads also changes the digest of its recorded spans', async () => {
  const key = fc.nat(9)
  const moves = fc.array(fc.tuple(fc.constantFrom('get', 'seek', 'seekBefore', 'next'), key), {
    minLength: 1,
    maxLength: 4,
  })
  const property = fc.property(fc.uniqueArray(key), key, moves, (keys, toggled, steps) => {
    const query = (reader: Reader) => {
      const cursor = reader.cursor({ start: Uint8Array.of(1), end: Uint8Array.of(9) })
      return steps
        .map(([move, at]) =>
          move === 'get' ? reader.get(Uint8Array.of(at))?.length : cursor[move](Uint8Array.of(at)) && cursor.key[0],
        )
        .join()
    }
    const good = readerOf(keys)
    const bad = readerOf(keys.includes(toggled) ? keys.filter((each) => each !== toggled) : [...keys, toggled])
    const recording = new RecordingReader(bad)
    fc.pre(query(recording) !== query(good))
    expect(digestOf(bad, recording.spans())).not.toEqual(digestOf(good, recording.spans()))
  })
  await fc.assert(property, { numRuns: 300 })
})

test('no record is visited between two spans, where a drained queue may lie', () => {
  const cursor = readerOf([1, 2, 3, 4]).cursor()
  const next = vi.spyOn(cursor, 'next')
  const spans = [
    { start: Uint8Array.of(1), end: Uint8Array.of(1, 0) },
    { start: Uint8Array.of(4), end: Uint8Array.of(4, 0) },
  ]
  expect(hashSegment(cursor, { spans, recordsMax: 100, bytesMax: 1e6 }, 0)).toEqual(
    digestOf(readerOf([1, 4]), [{ start: FIRST_KEY }]),
  )
  expect(next).toHaveBeenCalledOnce()
})
