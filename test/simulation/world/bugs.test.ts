import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { BUGS, type Bug, QUIET } from './bugs.ts'
import { run } from './run.ts'

/** With UPDATE=1, a bug that its own seed no longer catches gets a new seed in `bugs.ts`. */
const UPDATES = process.env.UPDATE === '1'
/**
 * Each bug must be caught within this many seeds. The bug's own seed is tried first, because it is known to have caught
 * it.
 */
const TRIES_MAX = UPDATES ? 200 : 12
const TEST_MS_MAX = TRIES_MAX * 25_000

describe('a planted bug is caught by the checkers', () => {
  test.each(Object.entries(BUGS))(
    '%s',
    async (name, bug) => {
      const seed = await firstCaught(bug)
      expect(seed, 'Find a new seed by running this test with UPDATE=1').not.toBeNull()
      if (UPDATES && seed !== bug.seed) recordSeed(name, seed!)
    },
    TEST_MS_MAX,
  )
})

function recordSeed(name: string, seed: number): void {
  const path = join(import.meta.dirname, 'bugs.ts')
  const source = readFileSync(path, 'utf8')
  const at = source.indexOf(name, source.indexOf('export const BUGS'))
  if (at < 0) throw new Error(`Cannot find the bug "${name}" in ${path}: set its seed to ${seed}`)
  writeFileSync(path, source.slice(0, at) + source.slice(at).replace(/\bseed: \d+/, `seed: ${seed}`))
}

async function firstCaught(bug: Bug): Promise<number | null> {
  const undo = bug.plant()
  try {
    for (const seed of [bug.seed, ...Array.from({ length: TRIES_MAX }, (_, i) => i + 1)]) {
      const error = await failure(seed, bug)
      if (error !== null && bug.breaks.test(error)) return seed
    }
    return null
  } finally {
    undo()
  }
}

async function failure(seed: number, { where = QUIET }: Bug): Promise<string | null> {
  try {
    await run(seed, where)
    return null
  } catch (error) {
    return String(error)
  }
}
