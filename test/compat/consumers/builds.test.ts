import { expect, test } from 'vitest'
import { isInHistory } from '../release.ts'
import { simulatorOf } from './builds.ts'
import { findLosses } from './losses.ts'
import { KNOWN_SCENARIOS } from './scenario.ts'

test.runIf(isInHistory('d8d05977')).for([
  ['slow-session', 'newest'],
  ['late-joiner', 'c1 timely'],
  ['blocked-pings', 'c0 disconnects'],
  ['large-batches', 'total'],
] as const)('the comparison finds that ed383d02 regressed in %s', { tags: 'long' }, async ([name, measure]) => {
  const run = async (commit: string) => (await simulatorOf(commit, { cache: true }))(KNOWN_SCENARIOS[name]!)
  const losses = findLosses(await run('ed383d02'), await run('d8d05977'))
  expect(losses).toContainEqual(expect.objectContaining({ measure, isShifted: false }))
})
