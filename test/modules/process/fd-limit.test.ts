import { expect, test } from 'vitest'
import { connectionsBeside, connectionsWithin, openFilesMax, storeFilesWithin } from '../../../src/process/fd-limit.ts'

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

test.each([0, 100, 5_000, 19_000])('beside %i data files, the connections leave the store room to grow', (files) => {
  const connections = connectionsBeside(files, 20_000, 1)
  expect(connections).toBe(Math.min(19_500, 19_600 - files))
  expect(storeFilesWithin(20_000, connections)).toBeGreaterThanOrEqual(files + 150)
  expect(storeFilesWithin(20_000, connections) + connections).toBe(19_750)
})
