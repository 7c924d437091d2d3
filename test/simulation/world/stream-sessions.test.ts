import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { checkDisk } from './disks.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'

const FILTER = '$stream/t@-1h/a/+'

test('a persistent reader continues on any node after a disconnect, a takeover, a shutdown and a crash', async () => {
  const it = await settledCluster(1, 3)
  const { world, machines } = it
  const definition = { name: 't', filters: ['a/#'], retentionMs: 3_600_000, retentionBytes: 1 << 20, partitions: 2 }
  await world.resolve(
    machines[0]!.node!.dataPlane.parts.streams.catalog.create({ tenant: TENANT as TenantId, ...definition }),
  )
  const publisher = await connected(it, machines[0]!, { id: 'publisher' })
  let published = 0
  const publish = async () => {
    for (const topic of ['a/1', 'a/2', 'a/3']) {
      expect((await world.resolve(publisher.publish(topic, String(published++)))).code).toBeLessThan(0x80)
    }
  }
  /** Connects the reader, publishes, and expects exactly the records from `first` on. */
  const read = async (node: number, first: number, filters: string[] = []) => {
    const reader = await connected(it, machines[node]!, { id: 'reader', filters, ...PERSISTENT_SESSION })
    await publish()
    await until(it, () => reader.got.length >= published - first)
    await world.run(50) // Less than the delay of a position's write.
    expect(reader.got.map(Number).sort((a, b) => a - b)).toEqual(
      Array.from({ length: published - first }, (_, i) => first + i),
    )
    return reader
  }

  await publish()
  ;(await read(0, 0, [FILTER, '$share/g/other'])).leave('disconnect')
  await publish()
  await read(1, 6)
  await read(2, 12, [FILTER])
  await world.resolve(it.stop(machines[2]!))
  it.start(machines[2]!)
  await it.untilReady()
  await read(1, 15)
  await world.run(1_000)
  it.crash(machines[1]!)
  await world.run(15_000)
  await read(0, 18)
  expect(checkDisk(machines[0]!)).toBeNull()
})
