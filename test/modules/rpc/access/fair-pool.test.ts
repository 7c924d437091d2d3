import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type Evict,
  FairPool,
  type Holder,
  holderOf,
  type Share,
  tenantHolder,
} from '../../../../src/rpc/access/fair-pool.ts'
import { tenant } from '../../plugin/helpers.ts'

const operator = holderOf({ name: 'ops', role: 'admin', tenant: null })
const [a, b, c] = ['a', 'b', 'c'].map(tenantHolder) as [Holder, Holder, Holder]

/** Takes shares until the pool refuses, and returns their number. */
function fill(pool: FairPool, holder: Holder, evict: Evict | null = null): number {
  for (let count = 0; ; count++) {
    try {
      pool.take(holder, 1, evict)
    } catch (error) {
      expect(error).toMatchObject({ code: 'OVERLOADED', message: 'Full' })
      return count
    }
  }
}

test('each tenant leaves half of what is free, and the reserve', () => {
  const pool = new FairPool({ capacity: 20, reserve: 4, refusal: 'Full' })
  expect([a, b, c, operator].map((holder) => fill(pool, holder))).toEqual([8, 4, 2, 6])
})

test('one tenant can fill a preemptible pool, until others reclaim their part', () => {
  const pool = new FairPool({ capacity: 16, reserve: 4, preemptible: true, refusal: 'Full' })
  let evicted = 0
  expect([a, b, c].map((holder) => fill(pool, holder, () => evicted++))).toEqual([12, 6, 4])
  expect(evicted).toBe(10)
  expect(fill(pool, operator)).toBe(4)
})

test('a tenant evicts an operator only above the reserve', () => {
  const pool = new FairPool({ capacity: 8, reserve: 6, preemptible: true, refusal: 'Full' })
  expect([operator, a].map((holder) => fill(pool, holder, () => {}))).toEqual([8, 2])
})

test('all tokens of a tenant are one holder', () => {
  expect(holderOf({ name: 'x', role: 'read', tenant: tenant('a') }, 'a')).toEqual(a)
})

test('any sequence of calls keeps the capacity and the reserve, and leaks nothing', async () => {
  const step = fc.record({
    holder: fc.constantFrom(operator, a, b, c),
    amount: fc.integer({ min: 1, max: 9 }),
    evictable: fc.boolean(),
    release: fc.option(fc.nat(5), { freq: 2 }),
  })
  const property = fc.property(fc.boolean(), fc.array(step, { size: 'medium' }), (preemptible, steps) => {
    const pool = new FairPool({ capacity: 32, reserve: 8, preemptible, refusal: 'Full' })
    const live = new Map<Share, { holder: Holder; amount: number }>()
    const sum = (of: (holder: Holder) => boolean) =>
      [...live.values()].reduce((total, { holder, amount }) => total + (of(holder) ? amount : 0), 0)
    for (const { holder, amount, evictable, release } of steps) {
      const old = [...live.keys()][release ?? -1]
      if (old !== undefined && live.delete(old)) old.release()
      old?.release()
      try {
        const share: Share = pool.take(holder, amount, evictable ? () => live.delete(share) : null)
        live.set(share, { holder, amount })
      } catch {
        if (holder.isOperator) expect(sum(({ isOperator }) => isOperator) + amount).toBeGreaterThan(8)
      }
      expect(pool.used).toBe(sum(() => true))
      expect(pool.used).toBeLessThanOrEqual(32)
      expect(sum(({ isOperator }) => !isOperator)).toBeLessThanOrEqual(24)
    }
  })
  await fc.assert(property)
})
