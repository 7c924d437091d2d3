import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { DistService } from '../../../src/dist/index.ts'
import type { LocalTable } from '../../../src/mqtt/index.ts'
import { NodeRouteGc } from '../../../src/node/route-gc.ts'
import { World } from '../../simulation/simulator/world.ts'
import { realScheduler } from '../../support/scheduler.ts'

test('routes of an earlier incarnation are removed, however late they appear', async () => {
  const world = new World({ seed: 1 })
  const fenced: string[] = []
  const state = { ready: false, oldestRoute: 7, fails: true }
  const dist = {
    ready: () => state.ready,
    fence: async (node: string, below: number) => {
      fenced.push(`${node} ${below}`)
      if (state.fails) throw new Error('no quorum')
      return 1
    },
  } as unknown as DistService
  const routes = new NodeRouteGc({
    dist,
    table: state as unknown as LocalTable,
    scheduler: realScheduler(),
    clock: world.clock,
    log: silentLogger,
  })
  routes.sweep('n1')
  await world.run(25_000)
  expect(fenced).toEqual([]) // The routes are still loading.
  state.ready = true
  await world.run(20_000)
  state.fails = false
  state.oldestRoute = 9
  await world.run(20_000)
  expect(fenced).toEqual(['n1 7', 'n1 9'])
  routes.stop()
  await world.run(60_000)
  expect(fenced).toHaveLength(2)
})

test('matching is suspended while a node recreates its routes', async () => {
  const world = new World({ seed: 1 })
  const calls: string[] = []
  const dist = {
    suspend: () => {
      calls.push('suspends')
      return () => calls.push('resumes')
    },
  } as unknown as DistService
  let tries = 0
  const table = {
    routesLost: () => calls.push('notifies subscribers'),
    renew: async () => {
      calls.push('renews')
      if (++tries === 1) throw new Error('no quorum')
    },
  } as unknown as LocalTable
  const routes = new NodeRouteGc({ dist, table, scheduler: realScheduler(), clock: world.clock, log: silentLogger })
  const done = routes.renew(2)
  await world.run(2_000)
  await done
  expect(calls).toEqual(['suspends', 'notifies subscribers', 'renews', 'renews', 'resumes'])
})
