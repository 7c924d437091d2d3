import { expect, test } from 'vitest'
import { sharedCopy } from '../../../src/retain/store/shared-copy.ts'

test('reads of a large value share one copy, until the value changes', () => {
  const stored = Buffer.alloc(100_000, 1)
  const first = sharedCopy('image', stored)
  expect(sharedCopy('image', stored)).toBe(first)
  stored[50_000] = 2
  expect([first[50_000], sharedCopy('image', stored)[50_000]]).toEqual([1, 2])
})
