import { expect, test, vi } from 'vitest'
import { CallerMemory } from '../../../../src/rpc/access/caller-memory.ts'
import { tenantHolder } from '../../../../src/rpc/access/fair-pool.ts'

const MIB = 1024 * 1024
const [A, B] = [tenantHolder('a'), tenantHolder('b')]

test('a request that exceeds the memory runs alone, and leaves some for other tenants', () => {
  const memory = new CallerMemory(32 * MIB)
  const large = memory.take(A, 40 * MIB)
  expect(() => memory.take(B, 40 * MIB)).toThrow(expect.objectContaining({ code: 'OVERLOADED' }))
  memory.take(B, MIB).release()
  expect(() => large.add(40 * MIB)).toThrow(expect.objectContaining({ code: 'INVALID_ARGUMENT' }))
  large.add(-39 * MIB)
  expect(memory.heldBytes).toBe(MIB)
})

test("a tenant's buffers give way to its requests, and take nothing afterwards", () => {
  const memory = new CallerMemory(32 * MIB)
  const evict = vi.fn()
  const buffer = memory.openBuffer(A, evict)
  buffer.add(6 * MIB)
  memory.take(A, 5 * MIB)
  expect(evict).toHaveBeenCalledOnce()
  expect(buffer.tryAdd(1)).toBe(false)
  expect(memory.heldBytes).toBe(5 * MIB)
})

test('unauthenticated input closes a connection of the address that holds most', () => {
  const memory = new CallerMemory(32 * MIB)
  const [small, large] = [{ destroy: vi.fn() }, { destroy: vi.fn() }]
  const hold = memory.unauthenticated('192.0.2.1', small)
  hold(1)
  memory.unauthenticated('192.0.2.2', large)(4 * MIB)
  expect([small, large].map(({ destroy }) => destroy.mock.calls.length)).toEqual([0, 1])
  hold(0)
  expect(memory.heldBytes).toBe(0)
})

test.each([5.5, 40])('a request of %d MiB leaves its caller space for small ones', (mib) => {
  const memory = new CallerMemory(32 * MIB)
  memory.take(A, mib * MIB)
  let small = 0
  while (memory.open(A).tryAdd(MIB / 16)) small++
  expect(small).toBeGreaterThan(10)
  memory.take(B, 3 * MIB)
})

test('nothing is evicted from a caller that cannot make enough space', () => {
  const memory = new CallerMemory(32 * MIB)
  const evict = vi.fn()
  memory.take(A, 1024, evict)
  memory.take(A, 6 * MIB)
  expect(memory.open(B).tryAdd(5 * MIB)).toBe(false)
  expect(evict).not.toHaveBeenCalled()
})

test('a charge can be evicted again once each pin is undone', () => {
  const memory = new CallerMemory(32 * MIB)
  const charge = memory.take(A, 6 * MIB, () => {})
  charge.pin()
  charge.pin()
  charge.unpin()
  expect(memory.open(B).tryAdd(5 * MIB)).toBe(false)
  charge.unpin()
  expect(memory.open(B).tryAdd(5 * MIB)).toBe(true)
})
