import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { nameOf } from '../../../src/inbox/store/schema.ts'
import { WrittenKeys } from '../../../src/inbox/store/written-keys.ts'
import { within } from '../../../src/kv/engine/bytes.ts'

const key = fc.array(fc.constantFrom(0, 1), { maxLength: 12 }).map((bytes) => Buffer.from(bytes))

test('a scan finds exactly the written keys within its bounds', async () => {
  const writes = fc.array(fc.tuple(key, fc.boolean()), { minLength: 30, maxLength: 60 })
  const bounds = fc.record({ start: key, end: key }, { requiredKeys: [] })
  const property = fc.property(writes, bounds, (writes, bounds) => {
    const written = new WrittenKeys()
    const expected = new Set<string>()
    for (const [key, isPut] of writes) {
      if (isPut) written.put(nameOf(key), key, key)
      else written.delete(nameOf(key))
      if (isPut && within(key, bounds)) expected.add(nameOf(key))
      else expected.delete(nameOf(key))
    }
    const found = written.within(bounds).map((row) => nameOf(row.key))
    expect(found.sort()).toEqual([...expected].sort())
  })
  await fc.assert(property, { numRuns: 300 })
})
