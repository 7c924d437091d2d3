/** `npm run check`: the type checks, the linter and the search for unused code, on all cores. */
import { exec } from 'node:child_process'
import { availableParallelism } from 'node:os'

/**
 * Each thread of the compiler would infer the same types again, so each project gets one thread. Biome comes last,
 * because it can use every core that has become idle.
 */
const CHECKS = ['tsc --singleThreaded', 'knip', 'node test/suite/check-console.ts', 'biome check --error-on-warnings .']

/** Prints a command's output when it has ended, so that the outputs of two checks do not mix. */
function run(command) {
  const beganMs = performance.now()
  return new Promise((resolve) => {
    exec(command, { maxBuffer: 64 * 2 ** 20 }, (error, stdout, stderr) => {
      const seconds = Math.round((performance.now() - beganMs) / 1_000)
      console.log(`${stdout}${stderr}${error ? 'FAILED' : 'ok'} after ${seconds} s: ${command}`)
      if (error) process.exitCode = 1
      resolve()
    })
  })
}

const waiting = CHECKS.values()
await Promise.all(
  Array.from({ length: availableParallelism() }, async () => {
    for (const command of waiting) await run(command)
  }),
)
