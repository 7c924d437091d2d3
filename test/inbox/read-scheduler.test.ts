import { expect, test } from 'vitest'
import { QueueReadScheduler } from '../../src/inbox/feed/read-scheduler.ts'
import { World } from '../sim/world.ts'

/** Each read is named by its tenant's letter and a number. Two reads fill a round. */
function setup(...names: string[]) {
  const world = new World({ seed: 1 })
  const rounds = new QueueReadScheduler(world.clock)
  const requested = new Map<string, () => void>()
  for (const name of names) {
    const begin = (done: () => void) => {
      if (name.endsWith('closed')) return 0
      requested.set(name, done)
      return 100
    }
    rounds.add({ tenant: name[0]!, source: name.endsWith('far') ? 'n2' : 'n1', begin })
  }
  const answer = (...which: string[]) => {
    for (const name of which) requested.get(name)!()
  }
  return { world, answer, begun: () => [...requested.keys()].join(' ') }
}

test('the next reads start when a round completes, in round-robin order over tenants', () => {
  const { answer, begun } = setup('a1', 'a closed', 'a2', 'a3', 'a4', 'a5', 'b1')
  answer('a1')
  expect(begun()).toBe('a1 a2')
  answer('a2')
  expect(begun()).toBe('a1 a2 a3 b1')
})

test('an unresponsive range delays others only briefly, and its late responses start no round', async () => {
  const { world, answer, begun } = setup('a1', 'a2', 'a3', 'a4', 'a5')
  await world.run(5)
  answer('a1', 'a2')
  expect(begun()).toBe('a1 a2 a3 a4')
})

test('a node with many outstanding reads gets more only as it responds, and other nodes continue', async () => {
  const names = (suffix: string) => Array.from({ length: 30 }, (_, i) => `a${i}${suffix}`)
  const { world, answer, begun } = setup(...names('far'), ...names('').slice(0, 10))
  await world.run(1_000)
  expect(begun().split(' ')).toHaveLength(20 + 10)
  answer('a0far')
  await world.run(1_000)
  expect(begun().split(' ').slice(30)).toEqual(['a20far'])
})
