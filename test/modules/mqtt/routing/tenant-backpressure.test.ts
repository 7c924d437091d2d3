import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { TenantBackpressure } from '../../../../src/mqtt/routing/waiting/tenant-backpressure.ts'

const [a, b] = ['a', 'b'] as [TenantId, TenantId]

test('a tenant may have a large backlog while it is the only writer, and a small one otherwise', () => {
  const backlog = new TenantBackpressure({ add() {}, remove() {} })
  const isOver = (tenant: TenantId, size: number) => {
    const over = backlog.add(tenant, size)
    backlog.remove(tenant, size)
    return over
  }
  expect([isOver(a, 30_000), isOver(a, 40_000)]).toEqual([false, true])
  expect([isOver(b, 1), isOver(a, 1_000), isOver(a, 2_000)]).toEqual([false, false, true])
  isOver(a, 300_000)
  expect(isOver(a, 30_000)).toBe(false)
})

test('the backlog is counted separately for each tenant', () => {
  const backlog = new TenantBackpressure({ add() {}, remove() {} })
  expect([b, a, a, b].map((tenant) => backlog.add(tenant, tenant === a ? 600 : 1))).toEqual([false, false, true, false])
})
