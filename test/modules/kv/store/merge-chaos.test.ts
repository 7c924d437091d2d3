import { expect, test } from 'vitest'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { mergeChaos } from './merge-chaos.ts'

test.each(seeds(4, 1))('merges and splits under random faults, seed %i', async (seed) => {
  const counts = await mergeChaos(seed)
  expect(counts.splits).toBeGreaterThan(0)
})
