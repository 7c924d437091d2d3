import { describe, expect, test, vi } from 'vitest'
import { RangeLog } from '../../../src/kv/store/replica/range-log.ts'
import { BUGS, type Bug } from './bugs.ts'
import { type RunOptions, run } from './run.ts'

/** The number of seeds within which each bug must be caught. Most are caught by the first few. */
const TRIES_MAX = 40

describe('a planted bug is caught, and the same seed passes without it', () => {
  test.each(Object.entries(BUGS))('%s', async (_, bug) => {
    const seed = await firstCaught(bug)
    expect(seed).not.toBeNull()
    await run(seed!, bug.where)
  })

  test('stale reads from any replica', async () => {
    const seed = await firstCaught({
      plant: () => () => {},
      breaks: /^Violation: Linearizability/,
      where: { staleReads: true, voters: 3 },
    })
    expect(seed).not.toBeNull()
    await run(seed!, { voters: 3 })
  })
})

test('an error from a broken plant does not count as catching the bug', async () => {
  const { breaks } = BUGS['a vote is not written']!
  const plant = () => {
    const spy = vi.spyOn(RangeLog.prototype, 'append').mockImplementation(() => {
      throw new TypeError('append is not a function')
    })
    return () => spy.mockRestore()
  }
  expect(await firstCaught({ plant, breaks })).toBeNull()
})

async function firstCaught({ plant, breaks, where }: Bug): Promise<number | null> {
  const undo = plant()
  try {
    for (let seed = 1; seed <= TRIES_MAX; seed++) if (breaks.test(String(await failure(seed, where)))) return seed
    return null
  } finally {
    undo()
  }
}

async function failure(seed: number, where?: RunOptions): Promise<unknown> {
  try {
    await run(seed, where)
    return null
  } catch (error) {
    return error
  }
}
