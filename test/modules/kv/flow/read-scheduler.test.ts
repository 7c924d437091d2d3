import { expect, test } from 'vitest'
import { ReadScheduler, type ScheduledRead } from '../../../../src/kv/flow/read-scheduler.ts'
import { World } from '../../../simulation/simulator/world.ts'

/** Each read is named by its tenant's letter and a number. Two reads fill a step, and eight the smallest window. */
function setUp() {
  const world = new World({ seed: 1 })
  const deferred: (() => void)[] = []
  const load = { delayMs: 0 }
  const delay = { longestMs: () => load.delayMs }
  const scheduler = new ReadScheduler({ clock: world.clock, defer: (step) => deferred.push(step), delay })
  const inFlight = new Map<string, () => void>()
  const add = (window: string, names: string[], extra: Pick<ScheduledRead, 'stalled'> = {}) => {
    for (const name of names) {
      let isNeeded = !name.endsWith('closed')
      const beginRead = () => {
        if (!isNeeded) return null
        isNeeded = false
        const finished = new Promise<void>((resolve) => inFlight.set(name, resolve))
        return { source: 'n1', bytes: 32 * 1024, finished, ...extra }
      }
      scheduler.add(window, { tenant: name[0]!, beginRead })
    }
  }
  /** Runs event loop turns, and returns the reads that they started. */
  const turns = (count = 100) => {
    const before = inFlight.size
    for (let turn = 0; turn < count; turn++) deferred.shift()?.()
    return [...inFlight.keys()].slice(before)
  }
  const finish = async (names: string[]) => {
    for (const name of names) inFlight.get(name)!()
  }
  return { world, load, add, turns, finish }
}

const many = (tenant: string, length = 30) => Array.from({ length }, (_, at) => `${tenant}${at}`)

test('tenants take turns', () => {
  const { add, turns } = setUp()
  add('w', ['a1', 'a closed', 'a2', 'a3', 'b1'])
  expect(turns(1)).toEqual(['a1', 'b1'])
  expect(turns(1)).toEqual(['a2', 'a3'])
})

test('windows take turns, and share one step per event loop turn', () => {
  const { add, turns } = setUp()
  for (const name of 'abc') add(name, many(name))
  expect(turns(1)).toEqual(['a0', 'b0'])
  expect(turns(1)).toEqual(['c0', 'a1'])
})

test('a full window gets more reads only as they finish, and holds up no other', async () => {
  const { world, add, turns, finish } = setUp()
  add('slow', many('a'))
  expect(turns()).toEqual(many('a', 8))
  await world.run(1_000)
  add('other', ['a other'])
  expect(turns()).toEqual(['a other'])
  await finish(['a0'])
  expect(turns()).toEqual(['a8'])
})

test('a stalled read that suspends its range leaves the window once', async () => {
  const { world, add, turns, finish } = setUp()
  let stalls = 0
  add('w', many('a'), { stalled: () => stalls++ })
  const first = turns()
  await world.run(500)
  expect([stalls, turns().length]).toEqual([8, 8])
  await finish(first)
  expect(turns()).toEqual([])
})

test('a window grows to four times its size, and shrinks while writes queue', async () => {
  const { load, add, turns, finish } = setUp()
  add('w', many('a', 2_000))
  for (const [delayMs, size] of [
    [0, 32],
    [5, 8],
  ] as const) {
    load.delayMs = delayMs
    let reads: string[] = []
    for (let round = 0; round < 20; round++) await finish((reads = turns()))
    expect(reads).toHaveLength(size)
  }
})
