import { describe, expect, test } from 'vitest'
import { BUGS, type Bug, QUIET } from './bugs.ts'
import { run } from './run.ts'

/**
 * Each bug must be caught within this many seeds. The bug's own seed is tried first, because it is known to have caught
 * it.
 */
const TRIES_MAX = 12
const TEST_MS_MAX = 300_000

describe('a planted bug is caught by the checkers', () => {
  test.each(Object.entries(BUGS))(
    '%s',
    async (_, bug) => {
      expect(await firstCaught(bug)).not.toBeNull()
    },
    TEST_MS_MAX,
  )
})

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
