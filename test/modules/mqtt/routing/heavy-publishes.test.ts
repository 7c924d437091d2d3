import { expect, test } from 'vitest'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { WriteWindow } from '../../../../src/kv/flow/write-window.ts'
import { PublishCompletion } from '../../../../src/mqtt/routing/publish-completion.ts'
import { LIGHT_WRITES_MAX, SURPLUS_LIMIT } from '../../../../src/mqtt/routing/waiting/heavy-publishes.ts'
import { TenantBackpressure } from '../../../../src/mqtt/routing/waiting/tenant-backpressure.ts'
import { World } from '../../../simulation/simulator/world.ts'

const [A, B] = ['a', 'b'] as [TenantId, TenantId]
const { writesMax: SURPLUS_MAX, stalledMs: STALLED_MS } = SURPLUS_LIMIT

function setup() {
  const world = new World({ seed: 1 })
  const heavy = new WriteWindow(world.clock, new Scheduler(world), SURPLUS_LIMIT)
  const backlog = new TenantBackpressure(heavy)
  /** Starts a publish with one write per output, and returns the function that finishes them. */
  const publish = (tenant: TenantId, outputs: number) => {
    const completion = new PublishCompletion(backlog, 'quorum-sync', () => {})
    const writes = Array.from({ length: outputs }, () => completion.storing(tenant, 1, 0))
    return () => {
      for (const finish of writes) finish()
    }
  }
  return { world, heavy, publish }
}

test('light publishes never make a tenant wait', () => {
  const { heavy, publish } = setup()
  for (let i = 0; i < SURPLUS_MAX; i++) publish(A, LIGHT_WRITES_MAX)
  expect(heavy.isFull(A)).toBe(false)
})

test('heavy publishes start in order as earlier writes finish, and hold up no other tenant', async () => {
  const { world, heavy, publish } = setup()
  const started: string[] = []
  const pending: (() => void)[] = []
  for (const name of 'abcde') {
    heavy.wait(A, () => {
      started.push(name)
      pending.push(publish(A, SURPLUS_MAX / 2 + LIGHT_WRITES_MAX))
    })
  }
  await world.run(10)
  heavy.wait(B, () => started.push('B'))
  await world.run(10)
  expect(started.join('')).toBe('abB')
  pending.shift()!()
  await world.run(10)
  expect(started.join('')).toBe('abBc')
})

test('writes that make no progress stop holding the others', async () => {
  const { world, heavy, publish } = setup()
  publish(A, 2 * SURPLUS_MAX)
  let isStarted = false
  heavy.wait(A, () => {
    isStarted = true
  })
  await world.run(STALLED_MS - 1)
  expect(isStarted).toBe(false)
  await world.run(2)
  expect([isStarted, heavy.isFull(A)]).toEqual([true, false])
})
