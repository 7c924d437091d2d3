import { expect, test } from 'vitest'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import { FieldQueries } from '../../../src/features/stream/field-queries.ts'
import { messageOf, STREAM } from '../../modules/stream/store/harness.ts'
import { settledCluster } from './settled-cluster.ts'

test("a query of fields counts each message once when its partition's leader stops midway", async () => {
  const it = await settledCluster(1, 3)
  const { world } = it
  const storeOf = (machine: (typeof it.up)[number]) => machine.node!.dataPlane.parts.streams.store
  const writer = storeOf(it.up[0]!)
  await world.resolve(writer.configure(STREAM))
  const append = (value: number) =>
    new Promise((resolve) => writer.append(STREAM, 0, { message: messageOf('a', `${value}`), dedup: null }, resolve))
  await world.resolve(Promise.all(Array.from({ length: 3_001 }, (_, value) => append(value))))
  await world.run(10_000)
  const leader = it.up.find((machine) => machine.node!.ranges.led('stream').length > 0)!
  const store = storeOf(it.up.find((machine) => machine !== leader)!)
  const request = { holder: { key: 'acme', isOperator: false }, checkpoint: async () => {} }
  const query = await world.resolve(
    new FieldQueries(store, world.clock, new Scheduler(world)).open(STREAM, { every: '366d' }, request),
  )
  const leaderBefore = store.leader(STREAM, 0)
  await it.stop(leader)

  const drain = async () => {
    const all = []
    for (let rows = await query.next(); rows !== null; rows = await query.next()) all.push(...rows)
    return all
  }
  expect(await world.resolve(drain())).toMatchObject([{ messages: 3_001, fields: [{ mean: 1_500, last: 3_000 }] }])
  expect(store.leader(STREAM, 0)).not.toBe(leaderBefore)
})
