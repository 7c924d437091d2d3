import { expect, test } from 'vitest'
import { fuzz } from './fuzz.ts'
import { target } from './targets/rules.ts'

test('a mutated rule is refused with a clear error, or evaluates safely', async () => {
  const { accepted, rejected } = await fuzz(target, { seeds: 2_000 })
  expect(Math.min(accepted, rejected)).toBeGreaterThan(200)
})
