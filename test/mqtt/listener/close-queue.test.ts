import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { CLOSES_PER_TURN, closeInTurn } from '../../../src/mqtt/listener/close-queue.ts'
import type { Handle } from '../../../src/mqtt/listener/node-internals.ts'

test('sockets that their peers close together are closed in order, a limited number per turn', async () => {
  await nextTurn()
  const closed: number[] = []
  const all = Array.from({ length: 2 * CLOSES_PER_TURN + 1 }, (_, i) => i)
  for (const i of all) closeInTurn({ close: () => void closed.push(i) } as unknown as Handle, () => {})
  expect(closed).toHaveLength(CLOSES_PER_TURN)
  await nextTurn()
  expect(closed).toHaveLength(2 * CLOSES_PER_TURN)
  await nextTurn()
  expect(closed).toEqual(all)
})
