import { expect, test } from 'vitest'
import { PageRounds } from '../../src/inbox/feed/read-scheduler.ts'
import { World } from '../sim/world.ts'

/** Reads are named by the letter of their tenant and a number; two fill a round. */
function setup(...names: string[]) {
  const world = new World({ seed: 1 })
  const rounds = new PageRounds(world.clock)
  const asked = new Map<string, () => void>()
  for (const name of names) {
    const begin = (done: () => void) => {
      if (name.endsWith('closed')) return 0
      asked.set(name, done)
      return 100
    }
    rounds.add({ tenant: name[0]!, source: name.endsWith('far') ? 'n2' : 'n1', begin })
  }
  const answer = (...which: string[]) => {
    for (const name of which) asked.get(name)!()
  }
  return { world, answer, begun: () => [...asked.keys()].join(' ') }
}

test('the next reads begin when those of a round are answered, tenant after tenant', () => {
  const { answer, begun } = setup('a1', 'a closed', 'a2', 'a3', 'a4', 'a5', 'b1')
  answer('a1')
  expect(begun()).toBe('a1 a2')
  answer('a2')
  expect(begun()).toBe('a1 a2 a3 b1')
})

test('a range that does not answer holds others up for a moment, and its late answers begin no round', async () => {
  const { world, answer, begun } = setup('a1', 'a2', 'a3', 'a4', 'a5')
  await world.run(5)
  answer('a1', 'a2')
  expect(begun()).toBe('a1 a2 a3 a4')
})

test('a node that owes much is asked for more only as it answers, and others go on', async () => {
  const names = (suffix: string) => Array.from({ length: 30 }, (_, i) => `a${i}${suffix}`)
  const { world, answer, begun } = setup(...names('far'), ...names('').slice(0, 10))
  await world.run(1_000)
  expect(begun().split(' ')).toHaveLength(20 + 10)
  answer('a0far')
  await world.run(1_000)
  expect(begun().split(' ').slice(30)).toEqual(['a20far'])
})
