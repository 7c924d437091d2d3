import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { LeaderCache } from '../../../../src/kv/client/leader-cache.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'

const range = (...stores: string[]): RangeDescriptor => ({
  id: 'r1',
  service: 'inbox',
  epoch: { version: 1, confVersion: 1 },
  start: undefined,
  end: undefined,
  replicas: stores.map((store, at) => ({ store, replica: at + 1, role: 'voter' })),
})
const silent = new BrokerError('TIMEOUT', 'No answer')

test('unresponsive replicas are tried in rotation', () => {
  const leaders = new LeaderCache()
  const requested = [1, 2, 3, 4].map(() => {
    const store = leaders.of(range('s1', 's2', 's3'))
    leaders.tryNextReplica(range('s1', 's2', 's3'), silent)
    return store
  })
  expect(requested).toEqual(['s1', 's2', 's3', 's1'])
})

test('finds the only remaining replica when the cached leader was removed', () => {
  const leaders = new LeaderCache()
  leaders.learn(new BrokerError('NOT_LEADER', '', { hint: { range: 'r1', leader: 's1' } }))
  leaders.tryNextReplica(range('s3'), silent)
  expect(leaders.of(range('s3'))).toBe('s3')
})
