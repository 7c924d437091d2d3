import { existsSync } from 'node:fs'

/** The major versions of Node.js that docs/platforms.md lists. */
export const NODE_MAJORS: readonly number[] = [20, 22, 24, 26]

interface NodeVersion {
  major: number
  program: string
  /** Whether the program is missing. CI never skips a test. */
  isSkipped: boolean
}

/** Finds a major version of Node.js, which is the running one or that in `$NODE_<major>`. Prints a notice if it is skipped. */
export function nodeVersion(major: number): NodeVersion {
  const isRunning = Number.parseInt(process.versions.node, 10) === major
  const program = isRunning ? process.execPath : (process.env[`NODE_${major}`] ?? '')
  const isSkipped = !existsSync(program) && !process.env.CI
  if (isSkipped) {
    console.warn(`The tests on Node.js ${major} are skipped. Missing: NODE_${major} (see docs/contributing.md)`)
  }
  return { major, program, isSkipped }
}
