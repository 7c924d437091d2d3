import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { isInHistory, obtainRelease } from '../../compat/release.ts'
import { Hosts } from '../../support/hosts.ts'
import { KINDS, namedPlan, seededPlan } from './plan.ts'
import { sweep } from './sweep.ts'

const SWEEP_MS_MAX = 3_600_000

describe.skipIf(Hosts.unavailableReason({ fakeClocks: true }) !== null)("an operator's years", () => {
  test('every kind of step leaves the devices served, or a remedy that works', { timeout: SWEEP_MS_MAX }, async ({
    signal,
  }) => {
    const { failure, remedies } = await sweep(seededPlan(Number(process.env.SEED ?? 1), KINDS.length), { signal })
    expect(failure).toBeNull()
    expect(remedies).toEqual(expect.arrayContaining(['empty the nodes of the unwanted cluster', 'replace the CAs']))
  })

  test.skipIf(!isInHistory('ed383d02'))(
    'the sweep finds that an unchanged file undoes an edit in 0.5.0',
    async ({ signal }) => {
      const scratch = mkdtempSync(join(tmpdir(), 'flockmq-years-'))
      onTestFinished(() => rmSync(scratch, { recursive: true, force: true }))
      const { program } = obtainRelease('ed383d02', undefined, scratch)
      const { failure } = await sweep(namedPlan(1, ['add-filter:alpha:beta', 'restart:gamma']), { program, signal })
      expect(failure).toMatch(/^step 2, .*doctor passes, but:\nThe stream lacks/)
    },
  )
})
