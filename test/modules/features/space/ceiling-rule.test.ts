import { expect, test } from 'vitest'
import { ceilingShares, TENANTS_MAX } from '../../../../src/features/space/ceiling-rule.ts'

function sharesAt(spareBytes: number, stored: Record<string, number>, before: string[] = []): Record<string, number> {
  const room = { spareBytes, flushBytes: 0, reserveBytes: 1_000 }
  return Object.fromEntries(ceilingShares(room, new Map(Object.entries(stored)), new Set(before)))
}

test.each<[spare: number, shares: Record<string, number>]>([
  [1_000, {}],
  [999, { most: 15 / 16 }],
  [750, { most: 0.5 }],
  [500, { most: 0 }],
  [249, { most: 0, quarter: 15 / 16 }],
  [125, { most: 0, quarter: 0 }],
  [-500, { most: 0, quarter: 0 }],
])('with %i spare, the tenant that stores most has the lowest ceiling, and a tiny one none', (spare, shares) => {
  expect(sharesAt(spare, { tiny: 99, quarter: 2_000, most: 8_000 })).toEqual(shares)
})

test.each<[spare: number, shares: Record<string, number>]>([
  [500, {}],
  [250, { lone: 0.5 }],
  [1, { lone: 1 / 16 }],
  [0, { lone: 0 }],
])('with %i spare, a lone tenant leaves nothing to others', (spare, shares) => {
  expect(sharesAt(spare, { lone: 8_000 })).toEqual(shares)
})

test('a tenant with empty queues counts as another tenant', () => {
  expect(sharesAt(750, { most: 8_000, idle: 0 })).toEqual({ most: 0.5 })
})

test('a pending flush stops the largest queue early, but no smaller one', () => {
  const room = { spareBytes: 1_400, flushBytes: 1_300, reserveBytes: 1_000 }
  expect([...ceilingShares(room, new Map(Object.entries({ most: 8_000, idle: 0 })), new Set())]).toEqual([
    ['most', 15 / 16],
  ])
})

test('a ceiling ends only once a quarter more is spare', () => {
  expect(sharesAt(1_249, { most: 8_000, idle: 0 }, ['most'])).toEqual({ most: 15 / 16 })
  expect(sharesAt(1_250, { most: 8_000, idle: 0 }, ['most'])).toEqual({})
})

test('deleted data that still occupies the disk does not stop the small queues that remain', () => {
  expect(sharesAt(600, { most: 200, other: 300 }, ['most'])).toEqual({})
})

test('only the tenants that store most get a ceiling', () => {
  const stored = Object.fromEntries(Array.from({ length: 100 }, (_, i) => [`t${i}`, 1_000 + i]))
  const shares = sharesAt(0, stored)
  expect(Object.keys(shares)).toHaveLength(TENANTS_MAX)
  expect(shares).toHaveProperty('t99')
})
