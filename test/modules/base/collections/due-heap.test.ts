import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { DueHeap } from '../../../../src/base/collections/due-heap.ts'

test('the due keys are those that a scan finds', async () => {
  const step = fc.tuple(fc.nat(30), fc.option(fc.nat(50), { nil: Infinity }), fc.nat(50))
  await fc.assert(
    fc.property(fc.array(step, { minLength: 100, maxLength: 200 }), (steps) => {
      const [heap, model] = [new DueHeap<number>(), new Map<number, number>()]
      for (const [key, dueMs, nowMs] of steps) {
        heap.set(key, dueMs)
        model.set(key, dueMs)
        expect(heap.due(nowMs).sort()).toEqual([...model.keys()].filter((each) => model.get(each)! <= nowMs).sort())
      }
      expect(heap.size).toBe([...model.values()].filter(Number.isFinite).length)
    }),
    { numRuns: 20 },
  )
})
