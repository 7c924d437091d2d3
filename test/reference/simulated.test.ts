import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { THRESHOLD_DEFAULTS } from '../../src/model/thresholds.ts'
import type { Feature } from './generate.ts'
import { isKnown, KNOWN } from './known.ts'
import { parseCase } from './program.ts'
import { newReport, provoke, runSeed, using } from './search.ts'
import { SIMULATED } from './targets/simulated.ts'

/** Seeds, with the features that all their programs use. Together they must cross every threshold. */
const SEEDS: [seed: number, programs: number, features: Feature[]][] = [[1, 20, []]]

test('random programs take every path, and differ from the model only in the known ways', async () => {
  const report = newReport()
  for (const [seed, programs, features] of SEEDS) await runSeed({ ...SIMULATED, features }, seed, programs, report)
  const unexpected = [...report.findings].flatMap(([kind, findings]) =>
    isKnown(kind)
      ? []
      : findings.map(
          ({ seed, index, difference }) =>
            `${kind}: ${difference.client} ${difference.detail} (--from ${seed} --show ${index})`,
        ),
  )
  expect(unexpected).toEqual([])
  expect(Object.keys(THRESHOLD_DEFAULTS).filter((name) => !report.crossings[name])).toEqual([])
})

test.each(KNOWN)('a known difference still appears: $kind: $cause', async ({ kind, program }) => {
  const given = parseCase(program)
  const outcome = await using(SIMULATED, given.shape, 1, (target) =>
    provoke(SIMULATED, target, given, (each) => each.kind === kind, 200),
  )
  expect(outcome).not.toBeNull()
})
