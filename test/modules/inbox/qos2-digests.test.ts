import { expect, test } from 'vitest'
import { digestOf, digestsOf } from '../../../src/mqtt/inbound/digest.ts'
import { message, World } from './harness.ts'

const digests = (topic: string, payload: string) => digestsOf(message(payload, { topic }))
const A = digests('a', 'a')
const B = digests('b', 'b')

async function start() {
  const world = new World()
  return { world, inbox: world.inbox, owner: await world.owner('c') }
}

test.each([
  ['each payload equals its topic', A, B],
  ['topic and payload are swapped', digests('a', 'b'), digests('b', 'a')],
])('two messages with one packet id differ if %s', async (_, first, second) => {
  const { inbox, owner } = await start()
  expect(first.former).toBe(second.former)
  const one = await inbox.receive(owner, 7, first)
  expect(await inbox.receive(owner, 7, first)).toEqual({ ...one, repeated: true })
  expect(await inbox.receive(owner, 7, second)).toMatchObject({ number: one.number + 1, repeated: false })
  await inbox.refuse(owner, 7, second)
  expect(await inbox.receive(owner, 7, first)).toMatchObject({ number: one.number + 2, repeated: false })
})

// Release 0.7.0 stored and compared only the former digest.
test.each([
  [false, false],
  [false, true],
  [true, false],
  [true, true],
])('a retransmission is recognized with the sound digest at first: %s, and then: %s', async (before, after) => {
  const { inbox, owner } = await start()
  const sent = digests('a', 'b')
  const [first, again] = [before, after].map((isSound) => (isSound ? sent : sent.former))
  const [one, two] = [await inbox.receive(owner, 7, first), await inbox.receive(owner, 8, first)]
  await inbox.refuse(owner, 8, sent)
  expect(await inbox.receive(owner, 7, again)).toEqual({ ...one, repeated: true })
  expect(await inbox.receive(owner, 8, again)).toEqual({ ...two, repeated: true })
  expect(await inbox.receive(owner, 7, digestOf(message('b', { topic: 'a' })))).toMatchObject({ repeated: true })
  expect(await inbox.receive(owner, 7, digests('a', 'c'))).toMatchObject({ repeated: false })
})

test('a former owner marks publishes as routed, and only their retransmissions have the mark', async () => {
  const { world, inbox, owner: old } = await start()
  const one = await inbox.receive(old, 7, A)
  const two = await inbox.receive(old, 8, A)
  const { owner } = await world.attach('c')
  await inbox.markRouted(old, [one.number, two.number + 1])
  expect(await inbox.receive(owner, 7, A)).toStrictEqual({ ...one, repeated: true, isRouted: true })
  expect(await inbox.receive(owner, 8, A)).toStrictEqual({ ...two, repeated: true })
  await inbox.refuse(owner, 7, A)
  expect(await inbox.receive(owner, 7, A)).toMatchObject({ isRouted: true })
  expect(await inbox.receive(owner, 7, B)).not.toHaveProperty('isRouted')
  expect(await inbox.receive(owner, 7, B)).not.toHaveProperty('isRouted')
})

test('nothing is marked once the session is gone', async () => {
  const { world, inbox, owner } = await start()
  const { number } = await inbox.receive(owner, 7, A)
  await inbox.remove(owner)
  await inbox.markRouted(owner, [number])
  const next = await world.owner('c')
  await inbox.receive(next, 7, A)
  await inbox.markRouted(owner, [number])
  expect(await inbox.receive(next, 7, A)).not.toHaveProperty('isRouted')
})
