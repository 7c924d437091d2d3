import { expect, test } from 'vitest'
import { isInHistory } from '../release.ts'
import { simulatorOf } from './builds.ts'
import { findLosses } from './losses.ts'
import { KNOWN_SCENARIOS } from './scenario.ts'

test.runIf(isInHistory('d8d05977')).for([
  ['ed383d02', 'slow-session', 'newest', 'd8d05977'],
  ['ed383d02', 'late-joiner', 'c1 timely', 'd8d05977'],
  ['ed383d02', 'blocked-pings', 'c0 disconnects', 'd8d05977'],
  ['ed383d02', 'large-batches', 'total', 'd8d05977'],
  ['b25156fe', 'long-jobs', 'c1 timely', 'ed383d02'],
  ['b25156fe', 'bad-jobs', 'unfinished', 'ed383d02'],
  ['b25156fe', 'bad-jobs-ordered', 'unfinished', 'ed383d02'],
  ['ed383d02', 'outage', 'unfinished', 'b25156fe'],
  ['ed383d02', 'outage-ordered', 'unfinished', 'b25156fe'],
] as const)('the comparison finds that %s is worse in %s', { tags: 'long' }, async ([build, name, measure, other]) => {
  const run = async (commit: string) => (await simulatorOf(commit, { cache: true }))(KNOWN_SCENARIOS[name]!)
  const losses = findLosses((await run(build))!, (await run(other))!)
  expect(losses).toContainEqual(expect.objectContaining({ measure, isShifted: false }))
})
