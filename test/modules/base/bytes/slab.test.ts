import { expect, test } from 'vitest'
import { SLAB_PART_BYTES_MAX, Slab } from '../../../../src/base/bytes/slab.ts'

test('allocations are zeroed and do not overlap', () => {
  const slab = new Slab()
  const parts = Array.from({ length: 200 }, (_, i) => {
    const part = slab.allocate(i * 25)
    expect([part.length, part.some((byte) => byte !== 0)]).toEqual([i * 25, false])
    return part.fill(i)
  })
  expect(parts.filter((part, i) => part.some((byte) => byte !== i))).toEqual([])
})

test('small allocations share a buffer, and large ones have their own', () => {
  const slab = new Slab()
  expect(slab.allocate(1).buffer).toBe(slab.allocate(SLAB_PART_BYTES_MAX).buffer)
  expect(slab.allocate(SLAB_PART_BYTES_MAX + 1).buffer.byteLength).toBe(SLAB_PART_BYTES_MAX + 1)
})

test.each([3, SLAB_PART_BYTES_MAX + 1])('a copy of %i bytes is independent of its source', (length) => {
  const source = Buffer.alloc(length, 7)
  const copy = new Slab().copy(source)
  source.fill(0)
  expect(copy).toEqual(new Uint8Array(length).fill(7))
})
