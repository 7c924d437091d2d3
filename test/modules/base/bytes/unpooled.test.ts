import { expect, test } from 'vitest'
import { unpooled, unpooledCopy } from '../../../../src/base/bytes/unpooled.ts'
import { backingBytes, pooled } from '../../../support/backing-bytes.ts'

test.each([1, 64, 65, 32_767])('a view of %i bytes is copied out of its pool', (length) => {
  const view = pooled(Buffer.alloc(length, 7))
  const own = unpooled(view)
  expect([own.equals(view), backingBytes([own])]).toEqual([true, length])
})

test('bytes that fill half of their memory are copied only on request', () => {
  const view = pooled(Buffer.alloc(32_768, 7))
  expect(unpooled(view)).toBe(view)
  expect(backingBytes([unpooledCopy(view)])).toBe(32_768)
})
