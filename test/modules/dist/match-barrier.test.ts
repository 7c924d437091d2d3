import { expect, test } from 'vitest'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import { MatchBarrier } from '../../../src/dist/match-barrier.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { LeasedSpan } from '../../../src/kv/lease-driver/match-leases.ts'
import { World } from '../../simulation/simulator/world.ts'

const [A, M, Z] = ['a', 'm', 'z'] as TenantId[] as [TenantId, TenantId, TenantId]

/** Two ranges, split at tenant "m", each with a lease and its expiry time in ms. */
function setup() {
  const world = new World({ seed: 1 })
  const cut = Buffer.from('m')
  const spans: [LeasedSpan, LeasedSpan] = [
    { range: 'left', start: undefined, end: cut, untilMs: 1_000 },
    { range: 'right', start: cut, end: undefined, untilMs: 2_000 },
  ]
  const loaded = new Set(['left', 'right'])
  const held = { checks: 0, requests: 0, isCutOff: false, onWant: () => {}, changed: () => {} }
  const log: string[] = []
  // Each publish that ends its wait takes 1/256 ms.
  const clock = { monotonic: () => log.length / 256, after: () => () => {} }
  const certainty = new MatchBarrier({
    leases: {
      watch: () => {
        throw new Error('This test opens no ranges')
      },
      now: () => world.clock.monotonic(),
      spans: () => {
        held.checks++
        return spans
      },
      onChange: (listener) => {
        held.changed = listener
      },
      want: () => {
        held.requests++
        held.onWant()
      },
    },
    isLoaded: (range) => loaded.has(range),
    isCutOff: () => held.isCutOff,
    clock: world.clock,
    scheduler: new Scheduler({ clock, defer: world.defer, budgetMs: 1_023 / 256 }),
  })
  const wait = (tenant: TenantId, name: string, bytes = 10) =>
    certainty.awaitMatchLease(tenant, bytes, (error) => log.push(error === null ? name : `${name}: ${error.message}`))
  return { world, spans, loaded, held, certainty, log, wait }
}

test('matching is allowed while leases cover all keys, with one check for all tenants', async () => {
  const { world, held, certainty, spans } = setup()
  for (let i = 0; i < 100; i++) expect([A, M, Z].every((tenant) => certainty.hasMatchLease(tenant))).toBe(true)
  expect(held.checks).toBe(1)
  await world.run(999)
  expect(certainty.hasMatchLease(Z)).toBe(true)
  expect(held.checks).toBe(1)
  await world.run(2)
  // One tenant's lease has expired and the others' has not. That result is cached too.
  expect([A, M, Z].map((tenant) => certainty.hasMatchLease(tenant))).toEqual([false, true, true])
  const { checks } = held
  for (let i = 0; i < 100; i++) certainty.hasMatchLease(Z)
  expect(held.checks).toBe(checks)
  spans[0].untilMs = 3_000
  held.changed()
  expect([A, M, Z].every((tenant) => certainty.hasMatchLease(tenant))).toBe(true)
  await world.run(1_000)
  expect([A, M, Z].map((tenant) => certainty.hasMatchLease(tenant))).toEqual([true, false, false])
})

test('a lease change takes effect immediately', () => {
  const { spans, held, certainty } = setup()
  expect(certainty.hasMatchLease(A)).toBe(true)
  spans[0].untilMs = Number.NEGATIVE_INFINITY
  held.changed()
  expect(certainty.hasMatchLease(A)).toBe(false)
  expect(held.requests).toBeGreaterThan(0)
})

test('a single voter grants itself a lease immediately', async () => {
  const { world, spans, held, certainty } = setup()
  await world.run(5_000)
  held.onWant = () => {
    for (const span of spans) span.untilMs = 9_000
  }
  expect(certainty.hasMatchLease(A)).toBe(true)
})

test('matching is not allowed until the routes are loaded', () => {
  const { loaded, certainty } = setup()
  loaded.delete('left')
  expect([certainty.hasMatchLease(A), certainty.hasMatchLease(Z)]).toEqual([false, true])
})

test('publishes wait in order, independently for each tenant', async () => {
  const { world, spans, held, certainty, log, wait } = setup()
  spans[0].untilMs = 0
  held.changed()
  wait(A, 'a1')
  wait(A, 'a2')
  expect(certainty.hasMatchLease(Z)).toBe(true)
  await world.run(1_000)
  expect([certainty.waiting, log]).toEqual([2, []])
  spans[0].untilMs = 9_000
  // The lease is valid now, but a new publish must not overtake the waiting ones.
  expect(certainty.hasMatchLease(A)).toBe(false)
  wait(A, 'a3')
  held.changed()
  expect(log).toEqual([])
  await world.run(0)
  expect(log).toEqual(['a1', 'a2', 'a3'])
  expect([certainty.hasMatchLease(A), certainty.waiting, certainty.refused]).toEqual([true, 0, 0])
})

test('a suspension makes publishes wait even with valid leases', async () => {
  const { world, certainty, log, wait } = setup()
  expect(certainty.hasMatchLease(A)).toBe(true)
  const [first, second] = [certainty.suspend(), certainty.suspend()]
  expect([A, Z].map((tenant) => certainty.hasMatchLease(tenant))).toEqual([false, false])
  wait(A, 'a')
  first()
  await world.run(200)
  expect(log).toEqual([])
  second()
  await world.run(0)
  expect([log, certainty.hasMatchLease(A)]).toEqual([['a'], true])
})

test('polling detects that the routes have been loaded', async () => {
  const { world, loaded, log, wait, spans } = setup()
  for (const span of spans) span.untilMs = 10_000
  loaded.delete('left')
  wait(A, 'a')
  await world.run(200)
  expect(log).toEqual([])
  loaded.add('left')
  await world.run(100)
  expect(log).toEqual(['a'])
})

test('publishes are rejected if they wait too long or exceed the limits', async () => {
  const { world, spans, held, certainty, log, wait } = setup()
  for (const span of spans) span.untilMs = 0
  held.changed()
  held.isCutOff = true
  wait(A, 'long')
  await world.run(4_400)
  expect(log).toEqual([])
  await world.run(200)
  expect(log).toEqual([expect.stringMatching(/^long: Cannot route a publish of tenant "a".*4500 ms/)])
  wait(A, 'large', 40 * 1024 * 1024)
  wait(Z, 'larger', 40 * 1024 * 1024)
  expect(log[1]).toMatch(/^larger: .*too many/)
  expect([certainty.waiting, certainty.refused, certainty.waited]).toEqual([1, 2, 3])
  await world.run(5_000)
  wait(Z, 'again', 40 * 1024 * 1024)
  expect([log.length, certainty.waiting]).toEqual([3, 1])
  for (let i = 0; i < 262_144; i++) wait(A, 'many', 0)
  expect([log.length, certainty.waiting]).toEqual([4, 262_144])
})

test('a node that is not cut off holds publishes for 30 s, and releases thousands in order over several turns', async () => {
  const { world, spans, held, log, wait } = setup()
  held.changed()
  await world.run(3_000)
  wait(A, 'first')
  await world.run(29_900)
  const names = Array.from({ length: 3_000 }, (_, i) => `${i}`)
  for (const name of names) wait(A, name)
  expect(log).toEqual([])
  await world.run(200)
  expect(log.splice(0)).toEqual([expect.stringMatching(/^first: .*30000 ms/)])
  for (const span of spans) span.untilMs = 60_000
  held.changed()
  await world.runUntil(() => log.length > 0, 1_000)
  expect(log).toHaveLength(1_024)
  await world.run(0)
  expect(log).toEqual(names)
})
