import { expect, test } from 'vitest'
import { BrokerError, type ErrorCode } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Dist, RouteChange } from '../../../../src/dist/index.ts'
import type { InboxId } from '../../../../src/domain/ids.ts'
import { SessionRoutes } from '../../../../src/mqtt/index.ts'
import { SettingsSource } from '../../../../src/tenant/index.ts'
import { until } from '../../../support/wait.ts'
import { LIMITS, TENANT, World } from '../../inbox/harness.ts'

const FILTER = '$share/g/a'
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

test('removing the routes of an ended session late leaves a newer session in its groups', async () => {
  const world = new World().start()
  const changes: RouteChange[] = []
  const dist = { change: async (change: RouteChange) => void changes.push(change) } as unknown as Dist
  const settings = new SettingsSource({ configured: {}, plugin: null, logger: silentLogger })
  const routes = new SessionRoutes({ dist, inbox: world.inbox, settings, clock: world.clock, log: silentLogger })
  const old = await world.owner('c')
  await routes.add(old, FILTER, OPTIONS)
  const owner = await world.owner('c', { cleanStart: true })
  await routes.add(owner, FILTER, OPTIONS)
  // Its expiry was seen by another node.
  await routes.remove(old, old.incarnation, [{ filter: FILTER, options: OPTIONS, pending: false }])
  const group = { tenant: TENANT, group: 'g', filter: 'a', ordered: false }
  const { inbox, incarnation } = await world.inbox.joinGroup(group, await world.owner('d'), OPTIONS, LIMITS)
  const client = world.openGroup(group, owner)
  await world.settle()
  await world.insert('m', [{ inbox, incarnation, qos: 1, retain: false, subscriptionIds: [] }])
  await world.settle()
  expect(client.seen).toEqual(['m'])
  expect(changes.map(({ op }) => op)).toEqual(['add', 'add'])
})

test('route removal for an ended session is retried after temporary errors, but not after permanent ones', async () => {
  const waiting: (() => void)[] = []
  const clock = { after: (_ms: number, callback: () => void) => void waiting.push(callback) as never }
  const tried: string[] = []
  const fails = new Map<string, ErrorCode>([
    ['b', 'NO_QUORUM'],
    ['c', 'CLOSED'],
  ])
  const change = async ({ op, filter, incarnation }: RouteChange) => {
    tried.push(`${op} ${filter} ${incarnation}`)
    if (fails.has(filter)) throw new BrokerError(fails.get(filter)!, 'not now')
  }
  const parts = { dist: { change }, inbox: null, settings: null, clock, log: silentLogger }
  const routes = new SessionRoutes(parts as never)
  const filters = ['a', 'b', 'c'].map((filter) => ({ filter, options: OPTIONS, pending: false }))
  const removed = routes.removeEnded({ tenant: TENANT, inbox: 'gone' as InboxId }, 7, filters)
  for (let i = 0; i < 3; i++) {
    await until('the request is pending', () => waiting.length === 1)
    if (i === 2) fails.clear()
    waiting.pop()!()
  }
  await removed
  expect(tried).toEqual(['remove a 7', 'remove b 7', 'remove c 7', 'remove b 7', 'remove b 7', 'remove b 7'])
  expect(waiting).toEqual([])
})
