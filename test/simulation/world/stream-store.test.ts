import { expect, test } from 'vitest'
import type { Stream, StreamStore } from '../../../src/stream/index.ts'
import { EVERYTHING, messageOf, STREAM } from '../../modules/stream/store/harness.ts'
import { checkDisk } from './disks.ts'
import { settledCluster } from './settled-cluster.ts'
import { setRule, until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const MIB = 2 ** 20

function append(store: StreamStore, stream: Stream, partition: number, payload: string): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const entry = { message: messageOf('a', payload), dedup: null }
    store.append(stream, partition, entry, (error, outcome) => (error === null ? resolve(outcome) : reject(error)))
  })
}

async function countRecords(store: StreamStore, stream: Stream): Promise<number> {
  for (let start = 0, count = 0; ;) {
    const page = await store.read(stream, 0, { ...EVERYTHING, start })
    count += page.records.length
    start = page.next
    if (page.done) return count
  }
}

test('the balancers split a growing partition, and merge its ranges once the retention has emptied them', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const { world } = it
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  await until(it, () => machine.node!.ranges.meta.state.isFormed)
  await setRule(it, 'coolDownMs', '500')
  await setRule(it, 'mergeCoolDownMs', '1000')
  await setRule(it, 'services.stream.mergeBytes', `${4 * MIB}`)
  await setRule(it, 'services.stream.splitBytes', `${16 * MIB}`)
  const store = () => machine.node!.dataPlane.parts.streams.store
  const ranges = () => machine.node!.ranges.led('stream').length
  const stream = { ...STREAM, retentionBytes: 48 * MIB }
  await world.resolve(store().configure(stream))
  for (let count = 0; count < 80; count++) await world.resolve(append(store(), stream, 0, 'x'.repeat(MIB / 2)))
  await until(it, () => ranges() >= 3)

  await it.stop(machine)
  it.start(machine)
  await it.untilReady()
  await world.resolve(append(store(), stream, 0, 'last'))
  expect(await world.resolve(countRecords(store(), stream))).toBe(81)
  expect(store().usage()).toMatchObject([{ id: stream.id, messages: 81 }])

  await world.resolve(store().configure({ ...stream, version: 2, retentionMs: 1_000 }))
  await until(it, () => ranges() === 1)
  expect(await world.resolve(store().status(stream))).toMatchObject([{ firstOffset: 81, messages: 0, bytes: 0 }])
  expect(store().usage([stream])).toMatchObject([{ bytes: 0 }])
  expect(checkDisk(machine)).toBeNull()
})

test('the balancers give the partitions of a busy stream to different leaders', async () => {
  const it = await settledCluster(1, 3)
  await setRule(it, 'services.stream.splitLoad', '50')
  const { store } = it.up[0]!.node!.dataPlane.parts.streams
  const stream = { ...STREAM, partitions: 4 }
  const partitions = [0, 1, 2, 3]
  await it.world.resolve(store.configure(stream))
  const leaders = () => new Set(partitions.map((partition) => store.leader(stream, partition))).size
  let rounds = 0
  for (; rounds < 600 && (rounds < 10 || leaders() < 2); rounds++) {
    const appends = partitions.flatMap((partition) =>
      ['a', 'b', 'c'].map((text) => append(store, stream, partition, text)),
    )
    await it.world.resolve(Promise.all(appends))
    await it.world.run(100)
  }
  expect(rounds).toBeLessThan(600)
  const statuses = await it.world.resolve(store.status(stream))
  expect(statuses.map(({ messages }) => messages)).toEqual(partitions.map(() => rounds * 3))
})
