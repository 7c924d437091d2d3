/** Quotas and limits on a simulated cluster, for every origin of a message. Each test has its own tenant. */
import { beforeAll, expect, test } from 'vitest'
import type { TenantId } from '../../src/base/ids.ts'
import { parseStreamDefinition, STREAMS_PER_TENANT_MAX } from '../../src/stream/definition.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

let it: BrokerWorld

beforeAll(async () => {
  it = await settledCluster(5, 3)
}, 60_000)

const range = (length: number) => Array.from({ length }, (_, i) => i)
const at = (index: number) => it.machines[index % 3]!
const partsOf = (index: number) => at(index).node!.services.parts
const resolve = <Result>(promise: Promise<Result>): Promise<Result> => it.world.resolve(promise)

function createStream(tenant: TenantId, index: number, filter = '#') {
  return partsOf(index).streams.catalog.create(parseStreamDefinition(tenant, `s${index}`, { filters: [filter] }))
}

test('concurrent calls through all nodes create no more streams than a tenant may have', async () => {
  const tenant = 'many' as TenantId
  const outcomes = await resolve(Promise.allSettled(range(120).map((i) => createStream(tenant, i))))
  const codes = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [outcome.reason.code] : []))
  expect(codes).toEqual(Array(20).fill('QUOTA_EXCEEDED'))
  expect(partsOf(0).streams.catalog.list(tenant)).toHaveLength(STREAMS_PER_TENANT_MAX)
}, 60_000)
