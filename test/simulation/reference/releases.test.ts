import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { isInHistory, obtainRelease } from '../../compat/release.ts'
import { Comparison, MIXED_RELEASE, mixedVenue } from './mixed.ts'
import { printCase } from './program.ts'

/** This seed upgrades two nodes, and lowers the thresholds of a broadcast. */
const SEED = 9007
const PROGRAMS = 4
const TRIES = 10
/** The release loses some retained messages, and each such run waits for this long. */
const WAIT_MS_MAX = 30_000

test.skipIf(!process.env.CI && !isInHistory(MIXED_RELEASE))(
  'mixed versions are no worse than the release alone',
  async () => {
    const scratch = mkdtempSync(join(tmpdir(), 'flockmq-release-'))
    onTestFinished(() => rmSync(scratch, { recursive: true }))
    const release = obtainRelease(MIXED_RELEASE, undefined, scratch, { types: false })
    const comparison = new Comparison(mixedVenue(release, WAIT_MS_MAX), mixedVenue(release, WAIT_MS_MAX, 0), TRIES)
    await comparison.runSeed(SEED, PROGRAMS)
    expect(comparison.worse.map((each) => `${each.difference.kind}\n${printCase(each)}`)).toEqual([])
    // Only the current build counts its crossings.
    expect(Object.values(comparison.report.crossings).some((count) => count > 0)).toBe(true)
  },
)
