import { expect, test } from 'vitest'
import { StorageWindow } from '../../../../src/inbox/feed/core/storage-window.ts'

test.each([
  [0, 1_016],
  [1, 418],
  [20, 16],
  [500, 0],
])('a consumer that needs %d ms for each of its first 18 entries gets a window of %d', (ms, size) => {
  const window = new StorageWindow()
  for (let i = 1; i <= 18; i++) window.acknowledged(i * ms)
  expect(window.size(18 * ms)).toBe(size)
})
