import * as fc from 'fast-check'
import { expect, test } from 'vitest'

const SEED = Number(process.env.SEED ?? 1)
const REPLAY = `Replay with: SEED=${SEED} npm run test:run -- test/suite/property-seed.test.ts`

test('a property without a seed of its own gets the values of SEED', async () => {
  const values: number[] = []
  await fc.assert(fc.property(fc.nat(), (value) => void values.push(value)))
  expect(values).toEqual(await fc.sample(fc.nat(), { seed: SEED, numRuns: 100 }))
})

test('a failure shows the counterexample, its cause and the command that replays it', async () => {
  await expect(fc.assert(fc.property(fc.nat(), (value) => value < 10))).rejects.toThrow(REPLAY)
  const cause = new Error('too large')
  const property = fc.property(fc.nat(), async (value) => {
    if (value >= 10) throw cause
  })
  const error = await fc.assert(property).catch((thrown) => thrown)
  expect(error.message).toContain('Counterexample: [10]')
  expect(error.message).toContain(REPLAY)
  expect(error.cause).toBe(cause)
})
