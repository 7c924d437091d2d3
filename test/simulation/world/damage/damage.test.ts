import { afterEach, expect, test, vi } from 'vitest'
import { Majority } from '../../../../src/kv/store/health/majority.ts'
import { leaderWins } from '../../../faults/damage/leader-wins.ts'
import { seeds } from '../../simulator/seeds.ts'
import { type DamagePlan, runDamage } from './run.ts'

const LEADER: DamagePlan = {
  nodes: 3,
  fault: 'changed record',
  families: ['retain'],
  role: 'leader',
  state: 'running',
  meanMs: {},
}

afterEach(() => void vi.restoreAllMocks())

test.each(seeds(2, 1))('damage on a minority loses no acknowledged message, seed %i', async (seed) => {
  expect((await runDamage(seed)).acknowledged).toBeGreaterThan(30)
})

test.each<[string, Partial<DamagePlan>, number]>([
  ['a leader with a changed payload', {}, 1],
  ['a node that loses its store in an outage', { fault: 'lost store', state: 'outage' }, 1],
  ['two nodes with damage in different ranges', { fault: 'missing span', families: ['retain', 'inbox'] }, 2],
])('the cluster repairs %s', async (_, plan, victims) => {
  expect(await runDamage(1, { ...LEADER, ...plan })).toMatchObject({ 'repairs reported': victims })
})

test('the planted rule "the leader wins" is caught', { tags: 'long' }, async () => {
  vi.spyOn(Majority, 'decide').mockImplementation(leaderWins)
  await expect(runDamage(1, LEADER)).rejects.toThrow(/M17: the good copy on n\d was taken for damaged/)
})
