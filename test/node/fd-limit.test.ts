import { expect, test } from 'vitest'
import { connectionsWithin, openFilesMax } from '../../src/node/fd-limit.ts'

test.each([
  ['files enough', 1_048_576, 200_000, 200_000],
  ['fewer files than connections', 65_536, 1_000_000, 65_036],
  ['few files', 400, 1_000_000, 200],
  ['a system that does not tell', Number.POSITIVE_INFINITY, 1_000_000, 1_000_000],
])('clients leave files to the store: %s', (_what, filesMax, connectionsMax, within) => {
  expect(connectionsWithin(filesMax, connectionsMax)).toBe(within)
})

test('the limit of this process is found', () => {
  expect(openFilesMax()).toBeGreaterThan(0)
})
