import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { RouteChange } from '../../../src/dist/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { EventBus } from '../../../src/events/index.ts'
import { routeEventReporter } from '../../../src/node/route-events.ts'

test('a failed route removal is reported, except during shutdown', () => {
  const told: unknown[] = []
  const events = { enabled: () => true, report: (...event: unknown[]) => told.push(event) } as unknown as EventBus
  const receiver = { kind: 'node', node: 'n1' } as const
  const change: RouteChange = { op: 'remove', tenant: 't' as TenantId, filter: 'a/#', receiver, incarnation: 1 }
  const report = routeEventReporter(events)
  report(change, new BrokerError('CLOSED', 'The client of "dist" is closed'))
  expect(told).toEqual([])
  report(change, new BrokerError('TIMEOUT', 'Cannot run a command in time'))
  const detail = { filter: 'a/#', receiver: 'node', reason: 'timeout', message: 'Cannot run a command in time' }
  expect(told).toEqual([['route.failed', 't', '', 0, detail]])
})

test('added and removed routes are reported', () => {
  const told: unknown[] = []
  const events = { enabled: () => true, report: (...event: unknown[]) => told.push(event) } as unknown as EventBus
  const route = {
    tenant: 't' as TenantId,
    filter: 'a/#',
    receiver: { kind: 'node', node: 'n1' },
    incarnation: 1,
  } as const
  for (const op of ['add', 'remove'] as const) routeEventReporter(events)({ op, ...route }, null)
  const detail = { filter: 'a/#', receiver: 'node' }
  expect(told).toEqual(['route.added', 'route.removed'].map((type) => [type, 't', '', 0, detail]))
})
