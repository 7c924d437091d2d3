import { expect, test } from 'vitest'
import { QueryTurns, TURN_RESULT_BYTES } from '../../../../src/kv/store/query-turns.ts'

test('large results are spread over turns, in the order of their queries', () => {
  const later = []
  const turns = new QueryTurns((callback) => later.push(callback))
  const executed = []
  for (let query = 0; query < 5; query++) {
    const execute = () => {
      executed.push(query)
      turns.count(TURN_RESULT_BYTES / 2)
    }
    if (turns.isPaused) turns.wait(execute)
    else execute()
  }
  expect(executed).toEqual([0, 1])
  later.shift()()
  expect(executed).toEqual([0, 1, 2, 3])
  later.shift()()
  expect([executed, later, turns.isPaused]).toEqual([[0, 1, 2, 3, 4], [], false])
})
