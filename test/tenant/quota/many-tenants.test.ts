import { expect, test } from 'vitest'
import { QuotaAllocator, TICK_MS } from '../../../src/tenant/quota/allocator.ts'
import { defaultSettings } from '../../../src/tenant/settings.ts'
import { tenant } from '../../plugin/helpers.ts'

test.each([
  [50, 50],
  [1_000, 100],
  [10_000, 1_000],
])('of %i tenants, at most %i are scanned per tick, and each gets new limits within a second', (count, tickMax) => {
  let limits = defaultSettings()
  let looks = 0
  const limitsOf = () => {
    looks++
    return limits
  }
  const allocator = new QuotaAllocator({ limitsOf, allows: null, exceeded: () => {}, reportNow: () => {} })
  const uses = Array.from({ length: count }, (_, i) => allocator.of(tenant(`t${i}`)))
  let nowMs = 0
  const run = (ms: number) =>
    Array.from({ length: ms / TICK_MS }, () => {
      looks = 0
      allocator.tick((nowMs += TICK_MS))
      return looks
    })
  expect(Math.max(...run(3_300))).toBe(tickMax)
  limits = { ...limits, connectsPerSecondMax: 7 }
  run(1_000)
  expect(uses.filter(({ rates }) => rates.connectsPerSecond.limit === 7)).toHaveLength(count)
})
