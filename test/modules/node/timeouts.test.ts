import { expect, onTestFinished, test } from 'vitest'
import { MATCH_LEASE, NODE_LEASE } from '../../../src/kv/lease/index.ts'
import { RAFT_LIMITS } from '../../../src/kv/raft/index.ts'
import { REGISTRY } from '../../../src/mqtt/client-registry/registry.ts'
import { assertTimeouts } from '../../../src/node/timeouts.ts'

test('the timeouts are consistent', () => {
  expect(assertTimeouts).not.toThrow()
})

test.each([
  [/election must begin/, RAFT_LIMITS, { electionTicks: 40 }],
  [/node lease must outlast/, NODE_LEASE, { leaseMs: 5_000 }],
  [/match lease must survive/, MATCH_LEASE, { renewMs: 1_000 }],
  [/takeover must outwait/, REGISTRY, { closeMs: 1_000 }],
])('a contradiction is named: %s', (rule, options, change) => {
  const before = { ...options }
  onTestFinished(() => void Object.assign(options, before))
  Object.assign(options, change)
  expect(assertTimeouts).toThrow(rule)
})
