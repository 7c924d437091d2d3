import { expect, test, vi } from 'vitest'
import { compareAndSet, RETRY } from '../../../../src/base/scheduling/compare-and-set.ts'

const contended = () => new Error('contended')

test.each([0, null, false, undefined, 'stored'])('%s is a result, and ends the loop', async (result) => {
  const attempt = vi.fn(async () => result)
  expect(await compareAndSet(3, contended, attempt)).toBe(result)
  expect(attempt).toHaveBeenCalledTimes(1)
})

test('the last attempt may still succeed', async () => {
  expect(await compareAndSet(3, contended, async (conflicts) => (conflicts < 2 ? RETRY : 'stored'))).toBe('stored')
})

test("the caller's error is thrown once every attempt has conflicted", async () => {
  const seen: number[] = []
  const loop = compareAndSet(3, contended, async (conflicts) => {
    seen.push(conflicts)
    return RETRY
  })
  await expect(loop).rejects.toThrow('contended')
  expect(seen).toEqual([0, 1, 2])
})

test('an attempt that throws is not repeated', async () => {
  const attempt = vi.fn(() => Promise.reject(new Error('no quorum')))
  await expect(compareAndSet(3, contended, attempt)).rejects.toThrow('no quorum')
  expect(attempt).toHaveBeenCalledTimes(1)
})
