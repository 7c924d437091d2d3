import { expect, test } from 'vitest'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { SlowDisks } from './slow-disks.ts'

const LED = 1

/** Creates a group that is led by replica 1 and accepts requests. */
function group(seed: number, voters: number): SlowDisks {
  const group = new SlowDisks(seed, voters)
  group.hosts.get(LED)!.step({ type: 'campaign' })
  group.run(2_000)
  expect(group.leader?.id).toBe(LED)
  return group
}

const SIZES = [3, 5]

test.each(SIZES)('the leader stays if all disks are slow, %i voters', (voters) => {
  for (const seed of seeds(8)) {
    const it = group(seed, voters)
    for (const id of it.hosts.keys()) it.writeMsMax.set(id, 1_500)
    const { pauseMsMax, terms } = it.run(60_000)
    expect(terms, `seed ${seed}`).toBe(0)
    expect(pauseMsMax, `seed ${seed}`).toBeLessThan(4_000)
  }
})

test.each(SIZES)('an election waits for slow votes if all disks are slow and the leader dies, %i voters', (voters) => {
  for (const seed of seeds(8)) {
    const it = group(seed, voters)
    for (const id of it.hosts.keys()) it.writeMsMax.set(id, 1_500)
    it.run(3_000)
    it.kill(it.leader!.id)
    const { pauseMsMax, terms } = it.run(40_000)
    expect(terms, `seed ${seed}`).toBeLessThanOrEqual(4)
    expect(pauseMsMax, `seed ${seed}`).toBeLessThan(12_000)
  }
})

test.each(SIZES)('leadership moves quickly if only the leader has a slow disk, %i voters', (voters) => {
  for (const seed of seeds(8)) {
    const it = group(seed, voters)
    it.writeMsMax.set(LED, 3_000)
    it.run(15_000)
    const { pauseMsMax, led } = it.run(30_000)
    expect(led.has(LED), `seed ${seed}`).toBe(false)
    expect(pauseMsMax, `seed ${seed}`).toBeLessThan(500)
  }
})

test.each(SIZES)('with fast disks, a dead leader is replaced within 1.5 s, %i voters', (voters) => {
  for (const seed of seeds(30)) {
    const it = group(seed, voters)
    it.kill(LED)
    expect(it.run(5_000).pauseMsMax, `seed ${seed}`).toBeLessThan(1_500)
  }
})
