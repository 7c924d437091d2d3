import { expect, test } from 'vitest'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { Usage } from '../../../../src/kv/engine/rocksdb/usage.ts'

const MIB = 2 ** 20

test.each([
  [4 * MIB, { bytes: 0, cursors: 1 }],
  [4 * MIB + 1, { bytes: 4 * MIB + 1, cursors: 0 }],
])('a family with %i bytes of files, whose keys are all deleted, gives %j', (fileBytes, expected) => {
  const engine = new MemoryEngine()
  let cursors = 0
  const usage = new Usage({
    monitor: { engineStats: { families: { inbox: { bytes: fileBytes } } } },
    tuning: {},
    cursor(family) {
      cursors++
      return engine.cursor(family, {})
    },
  })
  expect({ bytes: usage.bytes('inbox'), cursors }).toEqual(expected)
})
