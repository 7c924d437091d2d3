/** Runs before every test file. It fixes the seed of all property tests, and makes a failure show how to replay it. */
import { relative } from 'node:path'
import fc from 'fast-check'
import { expect } from 'vitest'

const seed = Number(process.env.SEED ?? 1)
if (!Number.isSafeInteger(seed)) throw new Error(`SEED must be an integer, but is "${process.env.SEED}"`)

fc.configureGlobal({
  seed,
  reporter(run) {
    if (!run.failed) return
    const replay = `SEED=${run.seed} npm run test:run -- ${relative('.', expect.getState().testPath!)}`
    throw new Error(`${fc.defaultReportMessage(run)}\n\nReplay with: ${replay}`, { cause: run.errorInstance })
  },
})
