import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { InboxObserver } from '../../../src/inbox/observer.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { inboxStart } from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { emptyInboxUsage, InboxUsageTracker } from '../../../src/inbox/tenants/tenant-usage.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { BoundedReader, engineReader } from '../../../src/kv/range/boundary.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { LIMITS, START_MS, TENANT } from './harness.ts'

test('only a few tenants are named, and the sum of the others is complete', () => {
  const tracker = new InboxUsageTracker()
  for (const range of ['r1', 'r2', 'r3']) {
    tracker.open(range)
    for (const tenant of ['a', 'b', 'c', 'd'])
      tracker.add(range, tenant as TenantId, { ...emptyInboxUsage(), sessions: 2 })
  }
  const named = tracker.named(2, new Set(['r1', 'r3']))
  expect([...named].map(([name, { sessions }]) => [name, sessions])).toEqual([
    ['a', 4],
    ['b', 4],
    ['(other)', 8],
  ])
  expect(tracker.named(10).size).toBe(4)
})

test('tenants without usage do not count towards the limit of named tenants', () => {
  const tracker = new InboxUsageTracker()
  tracker.open('r')
  const one = { ...emptyInboxUsage(), sessions: 1, subscriptions: 2 }
  for (let i = 0; i < 100; i++) {
    tracker.add('r', `gone${i}` as TenantId, one)
    tracker.add('r', `gone${i}` as TenantId, one, -1)
  }
  expect(tracker.changes(['r']).size).toBe(100)
  tracker.add('r', 'new' as TenantId, one)
  expect([...tracker.named(10)]).toEqual([['new', one]])
})

test('a session attached right after a merge is counted once', () => {
  const engine = new MemoryEngine()
  const observer = new InboxObserver(silentLogger, () => {}, systemClock)
  const epoch = { version: 1, confVersion: 1 }
  const rangeOf = (id: string, bounds: Pick<RangeDescriptor, 'start' | 'end'>): RangeDescriptor => {
    return { id, service: 'inbox', epoch, replicas: [], ...bounds }
  }
  const readerOf = (range: RangeDescriptor) => new BoundedReader(engineReader(engine, 'inbox'), range)
  const keyOf = (name: string) => inboxStart(TENANT, name as InboxId)
  /** Applies a log entry, and returns a function that reports its effects to the observer. */
  const attach = (range: RangeDescriptor, name: string) => {
    const command: Command = {
      type: 'attach',
      key: keyOf(name),
      connection: name,
      node: 'n1',
      nodeIncarnation: 1,
      cleanStart: false,
      expirySeconds: 60,
      will: null,
      user: '',
      address: '',
      protocol: 5,
      limits: LIMITS,
    }
    const reader = readerOf(range)
    const context = { nowMs: START_MS, index: 1, boundary: range }
    const { writes, effects } = inboxCoprocessor.mutate([command], reader, context)
    engine.apply({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
    return () => observer.applied(range, { ...context, writes, effects, leader: true, reader })
  }
  const [left, right] = [rangeOf('r1', { end: keyOf('m') }), rangeOf('r2', { start: keyOf('m') })]
  for (const range of [left, right]) observer.opened(range, readerOf(range))
  attach(left, 'a')()
  attach(right, 'x')()
  const all = rangeOf('r1', {})
  // Both entries are written before the first one is reported.
  const attachB = attach(all, 'b')
  observer.merged(all, right, readerOf(all))
  attachB()
  expect(observer.stats()).toMatchObject({ sessions: 3, attached: 3 })
  observer.closed(all)
  expect(observer.stats()).toMatchObject({ sessions: 0, attached: 0 })
})
