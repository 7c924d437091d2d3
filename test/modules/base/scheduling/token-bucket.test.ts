import { expect, test } from 'vitest'
import { TokenBucket } from '../../../../src/base/scheduling/token-bucket.ts'

test.each(['tryTake', 'tryTakeLazily'] as const)('%s allows the average rate, with one second of burst', (take) => {
  const bucket = new TokenBucket(10, 0)
  const taken = (nowMs: number) => {
    let count = 0
    while (bucket[take](nowMs)) count++
    return count
  }
  expect(taken(0)).toBe(10)
  expect(taken(0)).toBe(0)
  expect(taken(99)).toBe(0)
  expect(taken(200)).toBe(2)
  expect(taken(250)).toBe(0)
  expect(taken(300)).toBe(1)
  expect(taken(60_000)).toBe(10)
})

test('refills an overdraft before it allows more', () => {
  const bucket = new TokenBucket(10, 0)
  bucket.spend(10)
  expect([bucket.refill(0), bucket.waitMs(0)]).toEqual([0, 100])
  expect([bucket.refill(100), bucket.waitMs(100)]).toEqual([1, 0])
  bucket.spend(21)
  expect([bucket.refill(1_100), bucket.waitMs(1_100)]).toEqual([-10, 1_100])
  expect(bucket.refill(60_000)).toBe(10)
})

test('fills up to its burst size, and ignores time going backwards', () => {
  const bucket = new TokenBucket(1_000, 0, 100)
  bucket.refill(3_600_000)
  bucket.spend(150)
  expect(bucket.waitMs(3_600_000, Number.MIN_VALUE)).toBe(50)
  expect(bucket.waitMs(3_600_020, Number.MIN_VALUE)).toBe(30)
  expect(bucket.waitMs(0, Number.MIN_VALUE)).toBe(30)
  expect(bucket.waitMs(3_600_030, Number.MIN_VALUE)).toBe(20)
  expect(bucket.waitMs(3_600_051, Number.MIN_VALUE)).toBe(0)
})

test.each([
  ['tryTake', 10],
  ['tryTakeLazily', 20],
] as const)('after an idle period, %s allows %i at once', (take, allowed) => {
  const bucket = new TokenBucket(10, 0)
  expect(Array.from({ length: 30 }, () => bucket[take](60_000)).filter(Boolean)).toHaveLength(allowed)
})
