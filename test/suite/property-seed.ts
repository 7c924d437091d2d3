/** Runs before every test file. It fixes the seed of all property tests, and makes a failure show how to replay it. */
import { relative } from 'node:path'
import * as fc from 'fast-check'
import { expect } from 'vitest'

const seed = Number(process.env.SEED ?? 1)
if (!Number.isSafeInteger(seed)) throw new Error(`SEED must be an integer, but is "${process.env.SEED}"`)

// The library keeps its state across the files that one worker runs.
if (fc.readConfigureGlobal().seed === undefined) {
  fc.installGlobalPlugin((index, store) => ({
    async onAllRunsComplete(run) {
      try {
        await fc.defaultReporter()(index, store).onAllRunsComplete!(run)
      } catch (error) {
        const replay = `SEED=${run.seed} npm run test:run -- ${relative('.', expect.getState().testPath!)}`
        throw new Error(`${(error as Error).message}\n\nReplay with: ${replay}`, { cause: run.errorInstance })
      }
    },
  }))
}
fc.configureGlobal({ seed })
