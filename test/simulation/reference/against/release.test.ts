/** Nothing is lost or much later than in the previous release, apart from the intended changes. */
import { expect, test } from 'vitest'
import { isInHistory } from '../../../compat/release.ts'
import { parseCase } from '../program.ts'
import { commitVenue } from '../targets/commit.ts'
import { SIMULATED } from '../targets/simulated.ts'
import { INTENDED_CHANGES, PREVIOUS_RELEASE } from './intended.ts'
import { WAITING_PROGRAMS } from './programs.ts'
import { describeRegression, RegressionSearch } from './regressions.ts'

/** One node with broadcasts, and three nodes. */
const SEEDS = [12, 9]
const PROGRAMS = 4
/** As on the command line, so that it repeats a finding exactly. */
const TRIES = 10

test.skipIf(!process.env.CI && !isInHistory(PREVIOUS_RELEASE))(`no regression since ${PREVIOUS_RELEASE}`, async () => {
  const older = await commitVenue(PREVIOUS_RELEASE)
  const search = new RegressionSearch({ older, newer: SIMULATED, tries: TRIES, intended: INTENDED_CHANGES })
  const found: string[] = []
  for (const [name, text] of Object.entries(WAITING_PROGRAMS)) {
    const { shape, program } = parseCase(text)
    const [compared] = await search.run(shape, 1, [program])
    found.push(...compared!.regressions.map((each) => `${describeRegression(each)} (${name})`))
  }
  for (const seed of SEEDS)
    for (const [i, { regressions }] of (await search.runSeed(seed, PROGRAMS)).entries())
      found.push(...regressions.map((each) => `${describeRegression(each)} (--from ${seed} --show ${i + 1})`))
  console.log(`${search.compared} compared, and intended:`, search.explained)
  expect(found).toEqual([])
  expect(search.compared).toBeGreaterThan(1_000)
  expect(Object.keys(search.explained).filter((name) => search.explained[name] === 0)).toEqual([])
})

/** The release that has all these waits. */
const WAITING_RELEASE = '5243c3a9'

test.skipIf(!isInHistory(WAITING_RELEASE))('each program shows its wait in 0.8.0', { tags: 'long' }, async () => {
  const newer = await commitVenue(WAITING_RELEASE)
  const search = new RegressionSearch({ older: SIMULATED, newer, tries: 3, intended: [] })
  for (const [name, text] of Object.entries(WAITING_PROGRAMS)) {
    const { shape, program } = parseCase(text)
    const [compared] = await search.run(shape, 1, [program])
    expect.soft(compared!.regressions.length, name).toBeGreaterThan(0)
  }
})
