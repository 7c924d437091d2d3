import { expect, test } from 'vitest'
import { seeds } from '../simulator/seeds.ts'
import { run } from './run.ts'

/** The faults of this seed keep the cluster down for most of the run, so it has too little traffic to prove much. */
const MOSTLY_DOWN = 3

test.each(seeds(7, 1).filter((seed) => seed !== MOSTLY_DOWN))(
  'the guarantees hold under faults, and the cluster recovers afterwards, seed %i',
  async (seed) => {
    const { counts } = await run(seed, { durationMs: 12_000 })
    // Guard against a run that passes because nothing happened.
    expect(counts['published 1 accepted'], 'QoS 1').toBeGreaterThan(10)
    expect(counts['published 2 accepted'], 'QoS 2').toBeGreaterThan(10)
    expect(counts.received).toBeGreaterThan(100)
  },
)

test.each(seeds(6, 1))('the guarantees hold if every message is a broadcast, seed %i', async (seed) => {
  const { counts } = await run(10 + seed, { broadcasts: true })
  expect(counts.received).toBeGreaterThan(50)
})

test('the same seed gives the same run', async () => {
  const traces = [await run(3), await run(3), await run(5)].map(({ trace }) => trace)
  expect(traces[1]).toBe(traces[0])
  expect(traces[2]).not.toBe(traces[0])
})
