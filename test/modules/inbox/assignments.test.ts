import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Assignments, lastAssigned } from '../../../src/inbox/groups/store/assignments.ts'
import { SequenceTable } from '../../../src/inbox/store/sequence-table.ts'
import type { Bounds, Write } from '../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'

const PREFIX = Buffer.from('m\0')

function open(engine = new MemoryEngine()) {
  const writes: Write[] = []
  const reader = {
    get: (key: Uint8Array) => engine.get('inbox', key),
    cursor: (bounds: Bounds = {}) => engine.cursor('inbox', bounds),
  }
  return { writes, reader, assignments: new Assignments(new SequenceTable(reader, writes, PREFIX)) }
}

test('the bytes of a block are frozen', () => {
  const { writes, assignments } = open()
  assignments.add(65, 300, true)
  assignments.add(127, 5, true)
  assignments.flush()
  const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')
  expect(writes.map((write) => write.type === 'put' && [hex(write.key), hex(write.value)])).toEqual([
    ['6d000010000000000001', '0001ac023f05'],
  ])
})

test('rows and blocks together behave like one map, across batches', async () => {
  const step = fc.tuple(fc.constantFrom(1, 2, 63, 64, 65, 200, 2 ** 40), fc.boolean())
  await fc.assert(
    fc.property(fc.array(fc.array(step)), async (batches) => {
      const engine = new MemoryEngine()
      const model = new Map<number, number>()
      for (const batch of batches) {
        const { writes, reader, assignments } = open(engine)
        for (const [sequence, choice] of batch) {
          expect(assignments.packetId(sequence)).toBe(model.get(sequence))
          if (!model.has(sequence)) {
            assignments.add(sequence, 10, choice)
            model.set(sequence, 0)
          } else if (choice) {
            assignments.bind(sequence, 9)
            model.set(sequence, 9)
          } else {
            assignments.delete(sequence)
            model.delete(sequence)
          }
        }
        const listed = assignments.all().map(({ sequence, packetId }) => [sequence, packetId])
        expect(listed).toEqual([...model].sort(([a], [b]) => a - b))
        await engine.write({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
        expect(lastAssigned(reader, PREFIX)).toBe(Math.max(0, ...model.keys()))
      }
    }),
  )
})
