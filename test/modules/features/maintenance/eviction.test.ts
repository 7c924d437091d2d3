import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { DepartureControl } from '../../../../src/features/maintenance/departure.ts'
import { Drain, type DrainOptions } from '../../../../src/features/maintenance/drain.ts'
import { Eviction } from '../../../../src/features/maintenance/eviction.ts'

function setUp(connections: number, references: string[] = []) {
  const calls: unknown[] = []
  const departure: DepartureControl = {
    progress: { left: 0, moved: 0 },
    isInNotice: true,
    drain: (order) => void calls.push(order),
    reopen: () => void calls.push('reopen'),
  }
  const balanceController = {
    draining: false,
    leadersToTransfer: 0,
    drain: async () => void (balanceController.draining = true),
    endDrain: () => void (balanceController.draining = false),
  }
  const announce = (draining: boolean): void => void calls.push(draining ? 'away' : 'back')
  const common = { departure, announce, connections: () => connections, perSecond: 50 }
  const eviction = new Eviction({
    ...common,
    references: () => references,
    isDraining: () => balanceController.draining,
  })
  const local: Partial<DrainOptions> = { ...common, balanceController, isEvicting: () => true, log: silentLogger }
  return { calls, eviction, drain: new Drain(local as DrainOptions) }
}

test('an eviction takes at most three seconds, and divides the clients between the other nodes', () => {
  const [few, many] = [setUp(10), setUp(9_000, ['n2:1883', 'n3:1883'])]
  few.eviction.begin()
  few.eviction.end()
  expect(few.calls).toEqual(['away', { perSecond: 50, to: [], isSlow: true }, 'reopen', 'back'])
  many.eviction.begin()
  const to = ['n2:1883', 'n3:1883'].map((reference) => ({ reference, count: 4_500 }))
  expect(many.calls).toEqual(['away', { perSecond: 3_000, to, isSlow: true }])
})

test('a node that is still in its notice has clients, although it has not begun to disconnect them', () => {
  expect(setUp(10).eviction.hasClients).toBe(true)
})

test("an eviction and an operator's drain do not end each other", async () => {
  const { calls, eviction, drain } = setUp(10)
  eviction.begin()
  await drain.updateLocal({ perSecond: null, to: [] })
  calls.length = 0
  eviction.end()
  expect((await drain.updateLocal(null)).draining).toBe(false)
  expect(calls).toEqual([])
})
