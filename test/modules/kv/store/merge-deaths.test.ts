import { describe, expect, test } from 'vitest'
import type { Packet } from '../../../../src/kv/store/transport/packet.ts'
import { converged, type Held, LEFT, RIGHT, STORES, setup } from './merge-setup.ts'

const isFreezeRequest = (packet: Packet) => packet.type === 'merge-ask' && !packet.thaw
const isFrozen = (packet: Packet) => packet.type === 'merge-answer' && packet.state === 'frozen'
/**
 * The moments at which to inject a failure: a packet, plus a delay in ms during which its effects are being written or
 * replicated.
 */
const MOMENTS: [string, (packet: Packet) => boolean, number][] = [
  ['when the right range is asked to freeze', isFreezeRequest, 0],
  ['while it freezes', isFreezeRequest, 3],
  ['when it is frozen', isFrozen, 0],
  ['while the commit is in flight', isFrozen, 3],
  ['when some have committed', isFrozen, 8],
]

/** Makes s1 lead the left range and s2 the right one, and calls `happens` once at the given moment. */
async function prepare(when: (packet: Packet) => boolean, afterMs: number, happens: (held: Held) => void) {
  const held = setup({ seed: 3 })
  const { world, append, lead, merge, watchers } = held
  await world.resolve(Promise.all([append('a', 'x'), append('z', 'x')]))
  await lead(LEFT, 's1')
  await lead(RIGHT, 's2')
  let done = false
  watchers.push((_from, _to, packets) => {
    if (done || !packets.some(when)) return
    done = true
    world.clock.after(afterMs, () => happens(held))
  })
  merge().catch(() => {})
  await world.runUntil(() => done, 10_000)
  await world.run(afterMs)
  return held
}

/**
 * Checks, once all stores are back, that the merge was committed or cancelled everywhere and that all keys are served.
 */
async function resolves(held: Held): Promise<void> {
  const { world, cluster, append, read, ranges } = held
  for (const store of STORES) cluster.start(store)
  world.network.heal()
  expect((await world.resolve(append('a', 'z'), 60_000))?.length).toBe(3)
  expect((await world.resolve(append('z', 'z'), 60_000))?.length).toBe(3)
  await converged(held)
  const shape = ranges('s1')
  expect([['inbox-1 [, )'], ['inbox-1 [, km)', 'inbox-2 [km, )']]).toContainEqual(shape)
  expect(await world.resolve(read('z'))).toBe('x y z')
  expect(cluster.health()).toEqual([])
  // A cancelled merge can be repeated.
  if (shape.length === 2) {
    for (let tries = 0; ranges('s1').length === 2 && tries < 30; tries++) {
      const leader = cluster.leader(LEFT)
      if (leader !== null)
        cluster
          .store(leader)
          .merge(LEFT, RIGHT)
          .catch(() => {})
      await world.run(1_000)
    }
  }
  await converged(held)
  expect(ranges('s1')).toEqual(['inbox-1 [, )'])
}

describe.each(MOMENTS)('%s', (_name, when, afterMs) => {
  test.each(['s1', 's2', '%s crash', 's1 s2 s3'])('%s: they die', async (who) => {
    const dying = who.split(' ')
    const held = await prepare(when, afterMs, ({ cluster }) => {
      for (const store of dying) cluster.crash(store)
    })
    const { world, append, cluster } = held
    const late = Promise.all([append('a', 'y'), append('z', 'y')])
    await world.run(8_000)
    // Restart them only if the quorum is lost; otherwise the others continue alone.
    if (dying.length > 1) for (const store of STORES) cluster.start(store)
    await world.resolve(late, 60_000)
    await resolves(held)
  })

  test.each(['s1', 's2'])('%s is partitioned away', async (store) => {
    const others = STORES.filter((each) => each !== store)
    const held = await prepare(when, afterMs, ({ world }) => world.network.partition([store], others))
    const { world, append } = held
    await world.resolve(Promise.all([append('a', 'y'), append('z', 'y')]), 60_000)
    await resolves(held)
  })
})

test('with a replica offline, the merge is cancelled and the right range serves again', async () => {
  const held = setup()
  const { world, cluster, append, lead, merge } = held
  await world.resolve(Promise.all([append('a', 'x'), append('z', 'x')]))
  await lead(LEFT, 's1')
  await lead(RIGHT, 's1')
  world.network.partition(['s3'], ['s1', 's2'])
  const merged = merge().then(
    () => 'merged',
    (error: { code: string }) => error.code,
  )
  expect((await world.resolve(append('z', 'y'), 30_000))?.length).toBe(2)
  expect(await world.resolve(merged, 30_000)).toBe('CONFLICT')
  expect((await world.resolve(append('z', 'z'), 30_000))?.length).toBe(3)
  world.network.heal()
  await converged(held)
  expect(cluster.store('s1').ranges()).toHaveLength(2)
})

test('a snapshot of the merged range replaces both replicas on a store that was offline', async () => {
  const held = setup({ logBytes: 2_000 })
  const { world, cluster, append, lead, merge, ranges, observed } = held
  await world.resolve(Promise.all([append('a', 'x'), append('z', 'x')]))
  await lead(LEFT, 's1')
  await lead(RIGHT, 's1')
  // s3 has the right range's whole log, but receives no more of the left range's.
  await world.resolve(
    new Promise<void>((resolve) => {
      held.watchers.push((_from, _to, packets) => {
        if (!packets.some(isFrozen) && !packets.some(isFreezeRequest)) return
        resolve()
      })
      void merge().catch(() => {})
    }),
  )
  await world.run(30)
  cluster.crash('s3')
  for (let i = 0; i < 60; i++) await world.resolve(append('a', 'w'.repeat(500)), 30_000)
  await world.run(10_000)
  cluster.start('s3')
  await world.resolve(append('z', 'y'), 30_000)
  await converged(held)
  for (const store of STORES) expect(ranges(store)).toEqual(ranges('s1'))
  expect(observed('s3').get('kz')).toBe('x y')
  expect(cluster.health()).toEqual([])
})
