import { expect, test } from 'vitest'
import { connectionsWithin, openFilesMax } from '../../src/node/fd-limit.ts'

test.each([
  ['enough files', 1_048_576, 200_000, 200_000],
  ['fewer files than connections', 65_536, 1_000_000, 65_036],
  ['few files', 400, 1_000_000, 200],
  ['an unknown limit', Number.POSITIVE_INFINITY, 1_000_000, 1_000_000],
])('the connection limit reserves file descriptors for the store: %s', (_what, filesMax, connectionsMax, within) => {
  expect(connectionsWithin(filesMax, connectionsMax)).toBe(within)
})

test('the open file limit of this process is detected', () => {
  expect(openFilesMax()).toBeGreaterThan(0)
})
